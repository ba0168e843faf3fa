// How much does a cluster of three processes on one machine commit? Durable stores,
// loopback, a closed loop of callers in the process of each partition's leader.
// benchmarks/README.md explains the options and the method.
//
//   npm run bench -- cluster [--table] [--in-flight 1,64,512,4096] [--partitions 1,16] [--bytes 16,1024] [--forward] [--read]
//     [--taught] [--all-nodes] [--round-trip MS] [--cases PART] [--wal default|rocksdb|segment|sqlite|memory]
//     [--transport socket|grpc|rest] [--leaders spread|one] [--compare COMMIT|PACKAGE.tgz]
//     [--peer all|etcd,hashicorp,hashicorp-bolt,c-raft,c-raft-batched,floor] [--worker] [--snapshots]
//     [--busy THREADS] [--runs 1] [--warm-up-calls 30000] [--warm-up-max 90] [--seconds 1] [--repeat 3]
//     [--histogram] [--profile DIR] [--json]

import { basename, join } from 'node:path';
import { parseArgs } from 'node:util';
import { alternate, type Outcome } from './support/alternation.ts';
import {
  choiceOf,
  choicesOf,
  durationMsOf,
  numberOf,
  reportUsage,
  UsageError,
} from './support/arguments.ts';
import { type Candidate, type Case, caseName } from './support/candidate.ts';
import { compiledEntry } from './support/cluster-processes.ts';
import { comparisonsOf, headLine, medianLines, outcomeLines } from './support/cluster-report.ts';
import { printProfiles } from './support/cpu-profile.ts';
import { libraryCandidate } from './support/library-candidate.ts';
import { describeMachine, occupyCores } from './support/machine-load.ts';
import { transportKinds } from './support/network-choice.ts';
import { walEngines } from './support/node-requests.ts';
import { entryOfRelease } from './support/other-release.ts';
import { peerCandidate, peerNames } from './support/peers.ts';
import { withStoreRoot } from './support/store-root.ts';
import { markdownTable, runsByCase, tableCases } from './support/table.ts';
import { taughtBytes } from './support/taught.ts';
import { usualWarmUpCalls } from './support/turns.ts';

const { values } = parseArgs({
  options: {
    table: { type: 'boolean' },
    'in-flight': { type: 'string' },
    partitions: { type: 'string' },
    bytes: { type: 'string' },
    forward: { type: 'boolean' },
    'all-nodes': { type: 'boolean' },
    read: { type: 'boolean' },
    taught: { type: 'boolean' },
    'round-trip': { type: 'string', default: '0' },
    cases: { type: 'string', default: '' },
    wal: { type: 'string', default: 'default' },
    transport: { type: 'string', default: 'socket' },
    leaders: { type: 'string', default: 'spread' },
    snapshots: { type: 'boolean' },
    worker: { type: 'boolean' },
    peer: { type: 'string' },
    compare: { type: 'string' },
    busy: { type: 'string', default: '0' },
    'warm-up-max': { type: 'string', default: '90' },
    'warm-up-calls': { type: 'string', default: `${usualWarmUpCalls}` },
    runs: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '1' },
    repeat: { type: 'string' },
    histogram: { type: 'boolean', default: false },
    profile: { type: 'string' },
    json: { type: 'boolean' },
  },
});

/** All that a peer needs; Kommander goes on until it is steady. */
const leastWarmUpMs = 1_500;

async function main(root: string): Promise<void> {
  const cases = wantedCases();
  const candidates = wantedCandidates(root);
  const repeat = values.repeat ?? (candidates.length > 1 ? '6' : '3');
  const schedule = {
    warmUpMs: leastWarmUpMs,
    steadyMsMax: durationMsOf('warm-up-max', values['warm-up-max']),
    warmUpCalls: numberOf('warm-up-calls', values['warm-up-calls'], { min: 0, max: 1_000_000 }),
    measureMs: durationMsOf('seconds', values.seconds),
    roundCount: numberOf('repeat', repeat, { min: 1, max: 1_000 }),
    profileDirectory: values.profile,
    directory: join(root, 'stores'),
  };
  const runCount = numberOf('runs', values.runs, { min: 1, max: 99 });
  const busyCount = numberOf('busy', values.busy, { min: 0, max: 256 });
  const machine =
    describeMachine(root) +
    (busyCount > 0 ? `, ${busyCount} busy threads` : '') +
    (roundTripMs() > 0 ? `, round trips of ${roundTripMs()} ms` : '');
  occupyCores(busyCount);
  if (!values.json) console.log(`${machine}\n${headLine()}`);
  const outcomes: Outcome[] = [];
  const clusterOf = ({ operation, partitions }: Case) => `${operation === 'taught'} ${partitions}`;
  const groups = [...Map.groupBy(cases, clusterOf).values()];
  for (const group of Array.from({ length: runCount }, () => groups).flat()) {
    for await (const outcome of alternate(candidates, group, schedule)) {
      outcomes.push(outcome);
      if (!values.json) console.log(outcomeLines(outcome, values.histogram).join('\n'));
    }
  }
  if (values.json) return printJson(machine, outcomes);
  if (runCount > 1) {
    const lines = runsByCase(outcomes).flatMap(medianLines);
    console.log(`\nThe median of ${runCount} runs\n${lines.join('\n')}`);
  }
  if (values.table) console.log(`\n${markdownTable(outcomes)}`);
  if (values.profile !== undefined) printProfiles(values.profile);
}

function wantedCandidates(root: string): readonly Candidate[] {
  const [wal = 'default', ...otherWals] = new Set(choicesOf('wal', values.wal, walEngines));
  const [transport = 'socket', ...otherTransports] = new Set(
    choicesOf('transport', values.transport, transportKinds),
  );
  const placement = choiceOf('leaders', values.leaders, ['spread', 'one']);
  if (values.peer !== undefined && roundTripMs() > 0)
    throw new UsageError('--round-trip cannot delay the nodes of a --peer: leave out one of them');
  const entry = compiledEntry(join(root, 'ours'));
  const ours = { wal, transport, placement, entry, roundTripMs: roundTripMs() };
  const candidates = [libraryCandidate('Kommander', ours)];
  for (const other of otherWals) candidates.push(libraryCandidate(other, { ...ours, wal: other }));
  for (const other of otherTransports)
    candidates.push(libraryCandidate(other, { ...ours, transport: other }));
  if (values.worker && wal === 'memory') throw new UsageError('--worker needs a durable --wal');
  if (values.worker) candidates.push(libraryCandidate('worker', { ...ours, hasWorker: true }));
  if (values.snapshots)
    candidates.push(libraryCandidate('snapshots', { ...ours, hasSnapshots: true }));
  if (values.compare !== undefined) {
    const theirs = { ...ours, entry: entryOfRelease(values.compare, join(root, 'other')) };
    candidates.push(libraryCandidate(basename(values.compare), theirs));
  }
  if (values.peer === undefined) return candidates;
  const peers = values.peer === 'all' ? peerNames : choicesOf('peer', values.peer, peerNames);
  return [...candidates, ...peers.map((name) => peerCandidate(name, root))];
}

/** Above the maximum, the default timeouts elect no leader. */
function roundTripMs(): number {
  return numberOf('round-trip', values['round-trip'], { min: 0, max: 300 });
}

function wantedCases(): readonly Case[] {
  const given = ['in-flight', 'partitions', 'bytes', 'forward', 'all-nodes', 'read', 'taught'].find(
    (name) => name in values,
  );
  if (values.table && given)
    throw new UsageError(
      `--table has its own cases: choose among them with --cases, not --${given}`,
    );
  const all = values.table ? tableCases : combinedCases();
  const cases = all.filter((each) => caseName(each).includes(values.cases));
  if (cases.length > 0) return cases;
  throw new UsageError(
    `--cases is ${values.cases}; it is a part of ${all.map(caseName).join(', ')}`,
  );
}

function combinedCases(): readonly Case[] {
  const lists = {
    partitions: numbersOf('partitions', '1,16', { min: 1, max: 10_000 }),
    bytes: numbersOf('bytes', '16,1024', { min: 0, max: 1_048_576 }),
    inFlight: numbersOf('in-flight', '1,64,512,4096', { min: 1, max: 65_536 }),
  };
  if (values.forward && values['all-nodes'])
    throw new UsageError('the callers run at followers or at all nodes: leave out one option');
  const caller = values['all-nodes'] ? 'all' : values.forward ? 'follower' : 'leader';
  const cases: Case[] = [];
  for (const partitions of lists.partitions) {
    const add = (rest: Pick<Case, 'operation' | 'caller' | 'bytes'>): void => {
      for (const inFlight of lists.inFlight) cases.push({ ...rest, partitions, inFlight });
    };
    if (values.read) {
      for (const reader of ['leader', 'follower'] as const)
        add({ operation: 'read', caller: reader, bytes: 0 });
    }
    if (values.taught ?? !(values.read || values.bytes !== undefined))
      add({ operation: 'taught', caller, bytes: taughtBytes });
    const isOnlyOthers = values.taught || (values.read && caller === 'leader');
    if (isOnlyOthers && values.bytes === undefined) continue;
    for (const bytes of lists.bytes) add({ operation: 'write', caller, bytes });
  }
  return cases;
}

function numbersOf(
  name: 'partitions' | 'bytes' | 'in-flight',
  usual: string,
  bounds: { readonly min: number; readonly max: number },
): readonly number[] {
  return (values[name] ?? usual).split(',').map((value) => numberOf(name, value, bounds));
}

function printJson(machine: string, outcomes: readonly Outcome[]): void {
  const cases = outcomes.map((outcome) => ({
    name: caseName(outcome.asked),
    ...outcome.asked,
    rounds: Object.fromEntries(outcome.rounds),
    firstRates: Object.fromEntries(outcome.firstRates),
    unsteady: outcome.unsteady,
    comparisons: comparisonsOf(outcome),
  }));
  const report = { benchmark: 'cluster', machine, options: values, cases };
  console.log(
    JSON.stringify(report, (key, value: unknown) =>
      key === 'latencies' && !values.histogram ? undefined : value,
    ),
  );
}

await withStoreRoot('cluster', main).catch(reportUsage);
