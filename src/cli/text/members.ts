// The members of a cluster on a terminal: who has which role in which partition, and the steps to
// other roles.

import type { MembershipChange } from '../../adapters.ts';
import type { MembersJson, StepsJson } from '../../http/operators/json/members.ts';
import { alignedLines } from '../terminal/table.ts';

/**
 * `version` is that of the membership, 0 until its first change. It and the column `phase` appear
 * only after that change.
 */
export function membersTable({
  node,
  members,
  version = 0,
  partitionCount = 0,
  unconfirmed,
  state,
}: MembersJson): string {
  if (state === 'refused') return `${notRunningLine(node, state)}\n`;
  const columns = ['node', 'replica', 'endpoint', 'state', 'voter', 'learner', 'readmitting'];
  const rows = members.map((member) => [
    member.node,
    String(member.replica),
    member.endpoint ?? '?',
    memberState(member, version),
    idsText(member.voterOf),
    idsText(member.learnerOf),
    idsText(member.readmittingIn),
    ...(version === 0 ? [] : [phaseText(member, partitionCount)]),
  ]);
  const caveats = unconfirmed?.length
    ? [`roles may be out of date in partitions ${idsText(unconfirmed)}: no leader answered`]
    : [];
  if (state !== undefined) caveats.push(notRunningLine(node, state));
  if (version === 0) return [...alignedLines([columns, ...rows]), ...caveats, ''].join('\n');
  const table = alignedLines([[...columns, 'phase'], ...rows]);
  return [...table, ...caveats, `version ${version}`, ''].join('\n');
}

/** Says why a node's view of the cluster is of little use. */
export function notRunningLine(node: string | undefined, state: string): string {
  return `node ${node} is ${state}, so it does not know the present cluster: ask another node, or see \`kommander explain\``;
}

function phaseText(member: MembersJson['members'][number], partitionCount: number): string {
  const { phase = 'member', voterOf, learnerOf } = member;
  if (phase === 'member') return phase;
  return `${phase}, in ${voterOf.length + learnerOf.length} of ${partitionCount} partitions`;
}

function memberState(
  { reachable, refused }: MembersJson['members'][number],
  version: number,
): string {
  // A node that has lost its data and asks to join is refused before it connects, so it can be both
  // refused and unreachable.
  if (refused && (reachable || version > 0)) return 'refused';
  return reachable ? 'reachable' : 'unreachable';
}

const changeTexts: Readonly<Record<MembershipChange['kind'], string>> = {
  addVoter: 'votes',
  addLearner: 'learns',
  remove: 'leaves',
};

/** The steps in their order, one line for all partitions in which a step is the same. */
export function stepsTable(steps: StepsJson['steps']): string {
  const rows = new Map<string, { readonly cells: readonly string[]; readonly ids: number[] }>();
  for (const { partition, changes, waitsFor, voters, learners } of steps) {
    const change = changes.map(({ kind, node }) => `${node} ${changeTexts[kind]}`).join(', ');
    const condition =
      waitsFor.length === 0
        ? ''
        : `when ${waitsFor.join(', ')} ${waitsFor.length === 1 ? 'has' : 'have'} caught up: `;
    const cells = [condition + change, voters.join(','), learners.join(',') || '-'];
    const key = cells.join('\n');
    const row = rows.get(key) ?? { cells, ids: [] };
    row.ids.push(partition);
    rows.set(key, row);
  }
  const lines = [...rows.values()].map(({ cells, ids }) => [
    idsText(ids.toSorted((a, b) => a - b)),
    ...cells,
  ]);
  const columns = ['partition', 'step', 'voters then', 'learners then'];
  return [...alignedLines([columns, ...lines]), ''].join('\n');
}

/** Ascending partition ids, with ranges: `1-3,7`. */
function idsText(ids: readonly number[]): string {
  const runs: [number, number][] = [];
  for (const id of ids) {
    const run = runs.at(-1);
    if (run !== undefined && run[1] === id - 1) run[1] = id;
    else runs.push([id, id]);
  }
  const texts = runs.map(([first, last]) => (first === last ? `${first}` : `${first}-${last}`));
  return texts.join(',') || '-';
}
