// The part of every node in a continuous backup. The leader of partition 0 runs the shipper, which
// is loaded only for the option. Every node asks that leader once a second how far the backup is,
// holds its logs from there (`holding.ts`), and so can tell when the backup stands still.

import { flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { messageOf } from '../../../base/thrown.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { BackupOptions } from '../../../ports/backup-store.ts';
import type { Clock } from '../../../ports/clock.ts';
import { leadsSystem, roundTripLimits } from '../../control/index.ts';
import type { Topic } from '../../peers/index.ts';
import { callLeader, ledPartition, partitionOf } from '../../replica/index.ts';
import type { BackupStatus } from '../../shared/index.ts';
import { limitsOf, messageText, nowMs } from '../../shared/index.ts';
import type { Continuous, LoadedBackup, Progress, ShippedLogs } from '../state/backup.ts';
import type { Api } from '../state/context.ts';
import { holdAll, reviewHolds } from './holding.ts';
import { originOf } from './origin.ts';

const askIntervalMs = 1_000;

/** Checks the option, and loads the code. @throws INVALID_OPTION */
export async function loadBackup(backup: BackupOptions, clock: Clock): Promise<LoadedBackup> {
  const { backupSettings } = await import('../../../backup/options.ts');
  const { startShipper } = await import('../../../backup/shipper.ts');
  return { settings: await backupSettings(backup, clock), startShipper };
}

/** Called before the node applies its log, whose checkpoints would compact it. */
export function beginContinuous(api: Api, loaded: LoadedBackup): void {
  const continuous: Continuous = {
    ...loaded,
    shipper: undefined,
    progress: undefined,
    logs: undefined,
    currentMs: nowMs(api),
    newestCutMs: undefined,
    failure: undefined,
    askAtMs: 0,
    holds: new Map(),
    heldBytes: 0,
  };
  api.backups.continuous = continuous;
  holdAll(api, continuous);
}

/** Called at every tick. */
export function tickBackup(api: Api): void {
  const { continuous } = api.backups;
  if (continuous === undefined) return;
  reviewShipper(api, continuous);
  if (api.node.state !== 'running' || nowMs(api) < continuous.askAtMs) return;
  continuous.askAtMs = nowMs(api) + askIntervalMs;
  reviewHolds(api, continuous);
  void ask(api, continuous);
}

function reviewShipper(api: Api, continuous: Continuous): void {
  if (api.node.state === 'running' && leadsSystem(api.control)) {
    continuous.shipper ??= continuous.startShipper(originOf(api), continuous.settings);
  } else stopShipper(api);
}

export function stopShipper({ backups: { continuous } }: Api): void {
  if (continuous === undefined) return;
  continuous.shipper?.stop();
  continuous.shipper = undefined;
}

/** Ships what was acknowledged so far, if this node is the shipper. */
export function flushBackup(api: Api): Promise<void> | undefined {
  const { continuous } = api.backups;
  if (continuous !== undefined) reviewShipper(api, continuous);
  return continuous?.shipper?.flush();
}

/** Never rejects. */
async function ask(api: Api, continuous: Continuous): Promise<void> {
  const { control, replicas } = api;
  const askedMs = nowMs(api);
  const limits = roundTripLimits({ control, limits: limitsOf(api, {}) });
  const call = { topic: progressTopic, request: continuous.logs?.sequence ?? 0, limits };
  try {
    const progress = await callLeader(replicas, partitionOf(replicas, 0), call);
    const { logs = continuous.logs, ageMs = Infinity, newestCutMs, shipper } = progress;
    if ((logs?.sequence ?? 0) < call.request)
      api.observe({ level: 'warn', name: 'backup-went-back', fields: { shipper } });
    continuous.progress = progress;
    continuous.logs = logs;
    continuous.currentMs = Math.max(continuous.currentMs, askedMs - ageMs);
    continuous.newestCutMs = newestCutMs ?? continuous.newestCutMs;
    continuous.failure = progress.failure;
  } catch (error) {
    continuous.progress = undefined;
    continuous.failure = `the leader of partition 0, which ships it, gave no answer: ${messageOf(error)}`;
  }
}

/** The request is the sequence of the record whose logs the caller knows. */
export const progressTopic: Topic<number, Progress, Api> = {
  name: 'backup-progress',
  room: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: record<Progress>({
    shipper: text,
    ageMs: optional(whole),
    newestCutMs: optional(whole),
    failure: optional(text),
    isRefused: flag,
    logs: optional(
      record<ShippedLogs>({
        sequence: whole,
        nextPartitionId: whole,
        needless: list(record({ partitionId: whole, index: whole }), partitionCountMax),
      }),
    ),
  }),
  answer(api, knownSequence) {
    const { nodeId } = api.settings;
    ledPartition(api.replicas, 0);
    const { continuous } = api.backups;
    const { head, currentMs, failure, isRefused = false } = continuous?.shipper?.shipped() ?? {};
    const lack = `node ${nodeId} leads partition 0 and must ship it, but lacks the option backup`;
    const indexes = new Map(head?.bases.map(({ partitionId, index }) => [partitionId, index]));
    // The next shipper compares the last entry with its own.
    for (const { partitionId, index } of head?.tails ?? []) indexes.set(partitionId, index - 1);
    const needless = [...indexes].map(([partitionId, index]) => ({ partitionId, index }));
    return {
      shipper: nodeId,
      ageMs: currentMs === undefined ? undefined : Math.ceil(nowMs(api) - currentMs),
      newestCutMs: head?.spans.at(-1)?.throughMs,
      failure: continuous === undefined ? lack : failure && messageText(failure),
      isRefused,
      logs:
        head === undefined || head.sequence === knownSequence
          ? undefined
          : { sequence: head.sequence, nextPartitionId: head.nextPartitionId, needless },
    };
  },
};

/** Undefined without the option. */
export function backupStatus(api: Api): BackupStatus | undefined {
  const { continuous } = api.backups;
  if (continuous === undefined) return undefined;
  // The shipper need not wait for its own answer.
  const own = continuous.shipper?.shipped();
  const currentMs = Math.max(continuous.currentMs, own?.currentMs ?? -Infinity);
  return {
    to: continuous.settings.title,
    shipper: own === undefined ? continuous.progress?.shipper : api.settings.nodeId,
    newestCutMs: own?.head?.spans.at(-1)?.throughMs ?? continuous.newestCutMs,
    ageMs: Math.round(nowMs(api) - currentMs),
    heldBytes: continuous.heldBytes,
    failure: (own ?? continuous).failure,
    isRefused: (own ?? continuous.progress)?.isRefused ?? false,
  };
}
