// Makes the findings (the problems that `kommander explain` shows) about the states of replicas:
// memory that runs out, replicas that differ, and bugs of the state machine. Replicas are compared
// by digests, the hashes of their states at one log index. A `Verdict` is the result of such a
// comparison.

import { fullnessMarks } from '../../../base/thresholds.ts';
import { durationText, few, listed, sizeText } from '../../../base/wording.ts';
import type {
  Finding,
  MemoryLimit,
  MemoryStatus,
  NodeReport,
  Verdict,
} from '../../shared/index.ts';
import type { Facts } from './facts.ts';
import { partitionFields, partitionsText } from './partition-rules.ts';

/**
 * This many differences get a finding each, and all others share one: a single mistake in a state
 * machine shows in all its partitions.
 */
export const differencesMax = 5;

const limitNames: Readonly<Record<MemoryLimit, string>> = {
  heap: 'heap',
  resident: 'memory',
  quota: 'quota',
};

const stepsToRaise: Readonly<Record<MemoryLimit, string>> = {
  heap: 'Restart it with a larger heap (`--max-old-space-size=MIB` in NODE_OPTIONS)',
  resident:
    'Give its container or host more memory, and raise the option memoryBytesMax (--memory-bytes-max) if it has that',
  quota: 'Restart it with a larger option quotaBytes (--quota-bytes)',
};

export function memoryFinding({ nodeId, memory, largestStates }: NodeReport): Finding | undefined {
  const limit = memory?.nearestLimit;
  if (memory === undefined || limit === undefined) return undefined;
  if (!memory.isRefusing && memory.fullness < fullnessMarks.nearlyFull) return undefined;
  const largest = (largestStates ?? [])
    .slice(0, 3)
    .map(({ partitionId, stateBytes }) => `partition ${partitionId} (${sizeText(stateBytes)})`);
  const what = `the ${limitNames[limit]} of node ${nodeId} is`;
  return {
    cause: memory.isRefusing ? 'memory-full' : 'memory-nearly-full',
    severity: memory.isRefusing ? 'critical' : 'warning',
    nodeId,
    summary: memory.isRefusing
      ? `${what} full: writes that may add data to its partitions are refused`
      : `${what} nearly full`,
    evidence: [
      `${useText(memory, limit)}; that is ${Math.round(100 * memory.fullness)} % of the use at which writes are refused`,
      ...(largest.length > 0 ? [`its largest states: ${listed(largest)}`] : []),
    ],
    nextStep: `${stepsToRaise[limit]}, or delete data. To make each node hold less, split large partitions (\`kommander partitions split ID\`), add nodes and set a replication factor. A refusal ends by itself.`,
  };
}

function useText(memory: MemoryStatus, limit: MemoryLimit): string {
  const { process, spareHeapBytes, stateBytes, quotaBytes = 0 } = memory;
  if (limit === 'quota' || process === undefined)
    return `its states have ${sizeText(stateBytes)} of ${sizeText(quotaBytes)}`;
  if (limit === 'resident')
    return `the process uses ${sizeText(process.residentBytes)} of ${sizeText(process.residentLimitBytes)}`;
  const spare =
    spareHeapBytes > 0 ? `, and snapshots or growth may need ${sizeText(spareHeapBytes)} more` : '';
  return `${sizeText(process.heapBytes)} of ${sizeText(process.heapLimitBytes)} are in use after collection${spare}`;
}

export function stateFindings(facts: Facts): Finding[] {
  return [...differenceFindings(facts), ...bugFindings(facts), ...digestFindings(facts)];
}

function differenceFindings({ reports, partitions, stores }: Facts): Finding[] {
  const all = reports.flatMap(({ differences = [] }) => differences);
  const latest = new Map(
    all.sort((a, b) => a.index - b.index).map((verdict) => [verdict.partitionId, verdict]),
  );
  // The partitions that were asked about come first.
  const rank = ({ partitionId }: Verdict): number => Number(!partitions.has(partitionId));
  const verdicts = [...latest.values()].sort(
    (a, b) => rank(a) - rank(b) || a.partitionId - b.partitionId,
  );
  const findings = verdicts.slice(0, differencesMax).map((each) => differenceFinding(each, stores));
  const others = verdicts.slice(differencesMax).map(({ partitionId }) => partitionId);
  if (others.length === 0) return findings;
  return findings.concat({
    cause: 'replicas-differ',
    severity: 'critical',
    ...partitionFields(others),
    summary: `the replicas of ${partitionsText(others)} hold different states too`,
    evidence: ['their last comparisons found different digests'],
    nextStep: 'Run `kommander verify` for the details of each.',
  });
}

function differenceFinding(verdict: Verdict, stores: Facts['stores']): Finding {
  const { partitionId, index, groups, agreedIndex, path } = verdict;
  // Each group lists the nodes whose replicas have the same digest.
  const [largest = [], secondLargest = []] = groups;
  const isMajoritySuspect = largest.some((nodeId) =>
    stores
      ?.get(nodeId)
      ?.some((each) => each.partitionId === partitionId && each.kind === 'doubted'),
  );
  // A majority is no proof. But a replica that stands alone against a majority is the first
  // suspect, unless the majority is itself suspect (`doubted`) because its results differ from
  // those that callers were given.
  const hasSingleOutlier = groups.length === 2 && largest.length > 1 && secondLargest.length === 1;
  const suspect = hasSingleOutlier && !isMajoritySuspect ? secondLargest[0] : undefined;
  const sides = groups.map((group) => listed(group)).join(' | ');
  const command = `kommander rebuild ${partitionId} --node ${suspect ?? 'NODE'} --from ${suspect === undefined ? 'TRUSTED' : largest[0]}`;
  return {
    cause: 'replicas-differ',
    severity: 'critical',
    ...(suspect !== undefined && { nodeId: suspect }),
    ...partitionFields([partitionId]),
    summary: `the replicas of partition ${partitionId} hold different states: ${sides}`,
    evidence: [
      `at index ${index} they had ${groups.length} different states; ${agreedIndex === undefined ? 'no comparison since their nodes started found them equal' : `they last agreed at index ${agreedIndex}`}`,
      ...(path === undefined ? [] : [`the first difference is at ${path}`]),
      `likely causes: ${likelyCauses(groups.every((group) => group.length === 1))}`,
    ],
    nextStep: `Correct the cause first. Then choose the replica that you trust, and overwrite each other one: \`${command}\`, or \`node.rebuild\` in a program.`,
  };
}

function likelyCauses(doAllReplicasDiffer: boolean): string {
  const nondeterminism =
    'a command uses the clock, randomness or something else outside its arguments';
  const others =
    'the nodes run or ran different code for a command or for initial; a query that is not guarded changes the state';
  const applicationCauses = doAllReplicasDiffer
    ? `${nondeterminism}; ${others}`
    : `${others}; ${nondeterminism}`;
  return `${applicationCauses}; or, as on a server, a store that was changed by hand or faulty memory`;
}

function bugFindings({ reports }: Facts): Finding[] {
  const bugs = reports.flatMap(({ nodeId, bugs: nodeBugs = [] }) =>
    nodeBugs.map((bug) => ({ nodeId, ...bug })),
  );
  if (bugs.length === 0) return [];
  const byPartition = Map.groupBy(bugs, ({ partitionId }) => partitionId);
  const lines = [...byPartition].map(([partitionId, all]) => {
    const last = all.reduce((one, other) => (other.index > one.index ? other : one));
    const nodeIds = listed(all.map(({ nodeId }) => nodeId).sort());
    const times = last.count === 1 ? 'once' : `${last.count} times`;
    return `in partition ${partitionId} ${times} on ${nodeIds}, last at index ${last.index}, ${durationText(last.agoMs)} ago: ${last.message}`;
  });
  const ids = [...byPartition.keys()];
  return [
    {
      cause: 'apply-bug',
      severity: 'warning',
      ...partitionFields(ids),
      summary: `a command threw an error in ${partitionsText(ids)}`,
      evidence: few(lines),
      nextStep:
        'Find the stack in the log event apply-bug, and correct the code. Then retry failed timers and messages with `kommander messages retry SERVICE --all`, instead of doing their work by hand. A command with `apply` or a `stateCodec` keeps what it had changed, so undo that first with another command. To refuse a command, call `context.refuse`, or throw an error class of your own. `kommander verify` shows whether the replicas are still equal.',
    },
  ];
}

function digestFindings({ reports }: Facts): Finding[] {
  const failures = reports.flatMap(({ digestFailures = [] }) => digestFailures);
  if (failures.length === 0) return [];
  const ids = [...new Set(failures.map(({ partitionId }) => partitionId))];
  return [
    {
      cause: 'digest-failed',
      severity: 'warning',
      ...partitionFields(ids),
      summary: `the state of ${partitionsText(ids)} cannot be compared, and perhaps not stored`,
      evidence: few(failures.map((each) => `in partition ${each.partitionId}: ${each.message}`)),
      nextStep:
        'Act now: a typed state that cannot be encoded stops all its replicas at the next checkpoint. Until then a command can remove the value. Afterwards, restart with corrected commands or a stateCodec. Then run `kommander verify`.',
    },
  ];
}
