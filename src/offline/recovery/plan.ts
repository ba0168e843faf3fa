// The plan of a recovery from a lost quorum, which an operator confirms, and its file. It has a
// digest of every new log, so a directory can be checked against it on any host. Its id is a hash
// of all the rest: a confirmation cannot fit another plan.

import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { KommanderError } from '../../base/errors.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { StoreSurvey } from '../../wal/closed/store-survey.ts';
import type { RestoreOptions } from '../backup/restore.ts';
import type { Recovery } from './recovery.ts';

const format = 'kommander recovery plan 1';
const idLength = 12;

export interface PlannedLog {
  readonly partitionId: PartitionId;
  readonly lastIndex: LogIndex;
  readonly sha256: string;
}

export interface Plan
  extends Pick<Recovery, 'oldClusterId' | 'survivors' | 'missing' | 'partitions' | 'warnings'> {
  readonly format: typeof format;
  readonly id: string;
  readonly newClusterId: string;
  readonly members: RestoreOptions['members'];
  readonly attempt?: number | undefined;
  /** Messages of which only the sending or only the receipt is kept; absent if there are none. */
  readonly unsettledMessages?: Recovery['unsettledMessages'];
  /** The logs of the partitions, and of the sources that their merges read. */
  readonly logs: readonly PlannedLog[];
}

export function planOf(
  recovery: Recovery,
  { members, attempt }: Pick<Plan, 'members' | 'attempt'>,
  logs: readonly PlannedLog[],
): Plan {
  const { oldClusterId, survivors, missing, partitions, warnings, unsettledMessages } = recovery;
  const newClusterId = recovery.clusterId(hashOf(logs));
  const content = {
    format,
    oldClusterId,
    newClusterId,
    members,
    attempt,
    survivors,
    missing,
    partitions,
    warnings,
    ...(unsettledMessages.length > 0 && { unsettledMessages }),
    logs,
  } as const;
  return { id: hashOf(content).slice(0, idLength), ...content };
}

export function hashOf(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('hex');
}

/**
 * The digests of a store's logs, which are the same for every engine.
 * @param survey made with `digest`
 */
export function logsIn(survey: StoreSurvey): PlannedLog[] {
  return survey.partitions.map(
    ({ partitionId, hardState, base, compactedIndex, lastIndex, digest }) => ({
      partitionId,
      lastIndex: Math.max(lastIndex, compactedIndex),
      sha256: hashOf([
        hardState?.term,
        hardState?.commitIndex,
        base?.index,
        base?.term,
        base?.confState.voters,
        digest,
      ]),
    }),
  );
}

export function memberIds({ members }: Plan): readonly string[] {
  return Array.isArray(members) ? (members as readonly string[]) : Object.keys(members);
}

/** @throws INVALID_ARGUMENT */
export async function loadPlan(path: string): Promise<Plan> {
  let plan: Plan;
  try {
    plan = { ...(JSON.parse(await readFile(path, 'utf8')) as Plan) };
  } catch (cause) {
    throw badPlan(path, `cannot be read (${String(cause)})`);
  }
  const { id, ...content } = plan;
  if (content.format !== format) throw badPlan(path, 'is not a plan of this version');
  if (id !== hashOf(content).slice(0, idLength)) throw badPlan(path, 'was changed');
  return plan;
}

export function badPlan(path: string, problem: string): KommanderError {
  return new KommanderError(`${path} ${problem}; make a plan with \`kommander recover plan\``, {
    code: 'INVALID_ARGUMENT',
    details: { argument: 'FILE', path },
  });
}
