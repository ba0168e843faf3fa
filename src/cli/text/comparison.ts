// Formats the replica comparisons of `kommander verify` and `kommander rebuild`. Paths hold the
// keys of users, and reasons may quote them, so both are escaped.

import type {
  ComparisonJson,
  RebuildJson,
  VerificationJson,
} from '../../http/operators/json/comparison.ts';
import type { ComparisonOutcome } from '../../index.ts';
import type { Wire } from '../remote/wire.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

const conclusions: Readonly<Record<ComparisonOutcome, string>> = {
  equal: 'all replicas are equal',
  different: 'replicas differ: correct the cause, then rebuild those that you do not trust',
  incomplete: 'no difference was found, but not all replicas were compared',
  notOffered: 'nothing was compared: there is no state with a digest',
};

/** A row for each partition, the details of what is not equal, and the conclusion. */
export function verificationText({ outcome, partitions }: Wire<VerificationJson>): string {
  return linesText([...comparisonLines(partitions), conclusions[outcome]]);
}

export function rebuildText(json: Wire<RebuildJson>): string {
  const { partition, node, from, outcome } = json;
  const done = `the replica of partition ${partition} on ${node} was rebuilt from ${from}`;
  return linesText([done]) + verificationText({ outcome, partitions: [json] });
}

/** What a person reads before a replica is overwritten. It ends where the answer is typed. */
export function rebuildPrompt(
  { partitions }: Wire<VerificationJson>,
  { partition, node, from }: Pick<Wire<RebuildJson>, 'partition' | 'node' | 'from'>,
): string {
  const loss = `This overwrites partition ${partition} on ${node} with the state of ${from}. What only ${node} has is lost.`;
  return `${linesText([...comparisonLines(partitions), '', loss])}To accept this, type the id of the node that is overwritten: `;
}

function comparisonLines(partitions: readonly Wire<ComparisonJson>[]): string[] {
  const rows = partitions.map(({ partition, outcome, index, groups }) => [
    `${partition}`,
    outcome,
    `${index || '-'}`,
    groups.map((group) => group.join(',')).join(' | ') || '-',
  ]);
  return [
    ...alignedLines([['partition', 'outcome', 'index', 'compared'], ...rows]),
    ...skippedLines(partitions),
    ...partitions.filter(({ outcome }) => outcome === 'different').flatMap(differenceLines),
  ];
}

/**
 * A node that is down is missing in all its partitions, so one line covers all of those partitions.
 */
function skippedLines(partitions: readonly Wire<ComparisonJson>[]): string[] {
  const all = partitions.flatMap(({ partition, skipped }) =>
    skipped.map((each) => ({ partition, ...each })),
  );
  const alike = Map.groupBy(all, ({ node, reason }) => `${node} ${reason}`);
  return [...alike.values()].flatMap(([first, ...others]) => {
    if (first === undefined) return [];
    const where =
      others.length === 0 ? `partition ${first.partition}` : `${others.length + 1} partitions`;
    return `${first.node ?? 'no replica'} was ${first.node ? 'not ' : ''}compared in ${where}: ${first.reason}`;
  });
}

function differenceLines({ partition, groups, agreedIndex, path }: Wire<ComparisonJson>): string[] {
  const [[trusted, ...alike] = [], odd = []] = groups;
  // A majority is no proof, but a single replica that differs from all the others is the first
  // suspect.
  const hasSuspect = groups.length === 2 && alike.length > 0 && odd.length === 1;
  const nodes = hasSuspect ? `--node ${odd[0]} --from ${trusted}` : '--node NODE --from TRUSTED';
  const agreement = agreedIndex
    ? `they last agreed at index ${agreedIndex}`
    : 'they have not been found equal since their nodes started';
  return [
    `the replicas of partition ${partition} hold ${groups.length} different states; ${agreement}`,
    ...(path ? [`  the first difference is at ${path}`] : []),
    `  to overwrite one: kommander rebuild ${partition} ${nodes}`,
  ];
}
