// Do large entries and a snapshot make heartbeats late? Three processes on loopback with durable
// stores. The leader writes entries of 1 MiB at 16 MiB/s; then a follower that was away comes back
// and gets a snapshot of `--state-mib` meanwhile.
//
//   npm run bench -- heartbeat-delays [--json] [--seconds 10] [--mib-per-second 16] [--state-mib 256]
//     [--wal rocksdb|segment|sqlite] [--transport grpc|rest] [--security none|tls|mtls|shared-secret|shared-secret+tls]
//     [--yielding] [--profile DIR]
//
// `late` is the distance between two heartbeats at a follower minus their interval (a tick, 50 ms).
// `on the way` is from the leader's hand-over to its transport until the follower's transport
// delivers, for each lane: in the control lane this is what the load does to the transport and the
// follower's event loop, and what is late beyond it, the leader's timer was. `with cores` and
// `sent` leave out the time in which the two event loops (for `sent` the leader's alone) waited for
// a core (Linux). That takes off too much, as a wait before a timer is due delays nothing: it shows
// what is ours for certain. With `--yielding` the process that comes back takes no core from the
// others. `others` are cores with other work.
//
// Expected: no heartbeat is late by more than one interval on a machine that has the cores for its
// processes. RocksDB syncs on the event loop's thread: a flush that holds up its sync holds up the
// heartbeats, too.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { Lane } from '../src/ports/transport.ts';
import { choiceOf, numberOf } from './support/arguments.ts';
import { type Cluster, type NodeProcess, startCluster } from './support/cluster-processes.ts';
import type { FrameNote, FrameNotes } from './support/frame-notes.ts';
import { markMachine, othersCores } from './support/machine-load.ts';
import { securityKinds, transportKinds } from './support/network-choice.ts';
import { checkTables, comeBack, leaveBehind, profiled } from './support/returning-node.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    json: { type: 'boolean', default: false },
    seconds: { type: 'string', default: '10' },
    'mib-per-second': { type: 'string', default: '16' },
    'state-mib': { type: 'string', default: '256' },
    wal: { type: 'string', default: 'rocksdb' },
    transport: { type: 'string', default: 'grpc' },
    security: { type: 'string', default: 'none' },
    yielding: { type: 'boolean', default: false },
    profile: { type: 'string' },
  },
});

const mebibyte = 1_048_576;
/** `tickMs` of a node times `heartbeatTicks`, by default. */
const intervalMs = 50;
const warmUpMs = 2_000;
/** Small entries that the follower misses: more than a log keeps for slightly slow followers. */
const missedEntries = 10_000;
const measureMs = numberOf('seconds', values.seconds, { min: 1, max: 3_600 }) * 1_000;
const perSecond = numberOf('mib-per-second', values['mib-per-second'], { min: 1, max: 1_024 });
const stateMebibytes = numberOf('state-mib', values['state-mib'], { min: 1, max: 4_096 });
const asked = {
  wal: choiceOf('wal', values.wal, ['rocksdb', 'segment', 'sqlite']),
  transport: choiceOf('transport', values.transport, transportKinds),
  security: choiceOf('security', values.security, securityKinds),
};

interface Spread {
  readonly count: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** What one follower saw in one phase. */
interface Delays {
  readonly phase: string;
  readonly follower: string;
  readonly late: Spread;
  /** Without the time in which the threads of the two nodes waited for a core. */
  readonly lateByUs: Spread;
  /** How late the leader sent them, without its waiting for a core. */
  readonly sentLateByUs: Spread;
  readonly onTheWay: Readonly<Record<Lane, Spread>>;
  readonly othersCores: number;
}

async function main(directory: string): Promise<void> {
  await using cluster = await startCluster({
    ...asked,
    ...{ partitions: 1, placement: 'one', directory },
    tableBytes: stateMebibytes * mebibyte,
  });
  const leader = must(cluster.leaders[0], 'the partition has a leader');
  const away = must(
    cluster.nodes.find((node) => node !== leader),
    'a cluster has followers',
  );
  const results: Delays[] = [];
  const add = (delays: readonly Delays[]): void => {
    results.push(...delays);
    if (!values.json) for (const each of delays) console.log(delaysLine(each));
  };
  await pause(warmUpMs);
  add(await measure(cluster, { phase: 'idle', leader }, () => pause(measureMs)));
  await leader.ask('startSteadyLoad', { perSecond, bytes: mebibyte });
  await pause(warmUpMs);
  add(await measure(cluster, { phase: 'entries', leader }, () => pause(measureMs)));
  await leader.ask('stopLoad');
  await leadAgain(cluster, leader);
  await leaveBehind(cluster, {
    ...{ leader, away, entryCount: missedEntries },
    compactedCountMin: 1_000,
  });
  const back = cluster.restart(away, values.yielding);
  await leader.ask('startSteadyLoad', { perSecond, bytes: mebibyte });
  await pause(warmUpMs);
  add(
    await measure(cluster, { phase: 'entries and snapshot', leader }, async () => {
      const { restores, openedMs } = await comeBack(cluster, { leader, back });
      if (!restores.some(({ startedMs }) => startedMs > openedMs))
        throw new Error('the follower did not catch up by snapshot');
    }),
  );
  await leader.ask('stopLoad');
  const { failures, leaderChanges, warnings } = await leader.ask('mark');
  await checkTables(cluster);
  await Promise.all(cluster.nodes.map((node) => node.ask('close')));
  if (values.json)
    console.log(JSON.stringify({ benchmark: 'heartbeat-delays', ...asked, intervalMs, results }));
  else console.log(JSON.stringify({ failures, leaderChanges, warnings }));
}

/** On a machine that is too busy another node may have taken over. */
async function leadAgain({ nodes }: Cluster, leader: NodeProcess): Promise<void> {
  const [present] = await leader.ask('leaders');
  const other = nodes.find(({ nodeId }) => nodeId === present);
  if (other === undefined || other === leader) return;
  await other.ask('transfer', { partitionId: 1, to: leader.nodeId });
  console.error(`leadership had moved to ${present}: the machine is too busy for this load`);
}

async function measure(
  { nodes }: Cluster,
  { phase, leader }: { readonly phase: string; readonly leader: NodeProcess },
  work: () => Promise<void>,
): Promise<readonly Delays[]> {
  const machine = markMachine();
  await Promise.all(nodes.map((node) => node.ask('startFrameNotes')));
  const { profile } = values;
  await profiled(nodes, profile && join(profile, phase.replaceAll(' ', '-')), work);
  const notes = await Promise.all(nodes.map((node) => node.ask('stopFrameNotes')));
  const leaderNotes = must(notes[nodes.indexOf(leader)], 'every node was asked');
  const ownCpu = notes.reduce((sum, { cpuMicros }) => sum + cpuMicros, 0);
  const others = othersCores(machine, ownCpu);
  return nodes.flatMap((node, at) => {
    const { nodeId } = node;
    if (node === leader) return [];
    const own = must(notes[at], 'every node was asked');
    return [
      {
        phase,
        follower: nodeId,
        ...delaysOf(leaderNotes, own, { leader, node }),
        othersCores: others,
      },
    ];
  });
}

function delaysOf(
  leaderNotes: FrameNotes,
  followerNotes: FrameNotes,
  { leader, node }: { readonly leader: NodeProcess; readonly node: NodeProcess },
): Pick<Delays, 'late' | 'lateByUs' | 'sentLateByUs' | 'onTheWay'> {
  const sent = new Map(
    leaderNotes.sent
      .filter(({ peer }) => peer === node.nodeId)
      .map((note) => [note.timestamp, note]),
  );
  const travels = followerNotes.received.flatMap((received): readonly Travel[] => {
    const departure = sent.get(received.timestamp);
    return departure === undefined || received.peer !== leader.nodeId
      ? []
      : [{ sent: departure, received }];
  });
  const wayOf = (lane: Lane): Spread =>
    spreadOf(
      travels
        .filter(({ received }) => received.lane === lane)
        .map((travel) => travel.received.atMs - travel.sent.atMs),
    );
  const heartbeats = travels.filter(({ received }) => received.isHeartbeat);
  const pairs = heartbeats
    .slice(1)
    .map((next, at) => ({ next, last: must(heartbeats[at], 'it has one before') }));
  const sentWait = ({ last, next }: Pair): number => next.sent.coreWaitMs - last.sent.coreWaitMs;
  const late = ({ last, next }: Pair): number =>
    next.received.atMs - last.received.atMs - intervalMs;
  const receivedWait = ({ last, next }: Pair): number =>
    next.received.coreWaitMs - last.received.coreWaitMs;
  return {
    late: spreadOf(pairs.map(late)),
    lateByUs: spreadOf(pairs.map((pair) => late(pair) - sentWait(pair) - receivedWait(pair))),
    sentLateByUs: spreadOf(
      pairs.map((pair) => pair.next.sent.atMs - pair.last.sent.atMs - intervalMs - sentWait(pair)),
    ),
    onTheWay: {
      control: wayOf(Lane.control),
      bulk: wayOf(Lane.bulk),
      snapshot: wayOf(Lane.snapshot),
    },
  };
}

/** A frame at its leader and at the follower. */
interface Travel {
  readonly sent: FrameNote;
  readonly received: FrameNote;
}

/** Two heartbeats, one after the other. */
interface Pair {
  readonly last: Travel;
  readonly next: Travel;
}

function spreadOf(durationsMs: readonly number[]): Spread {
  const sorted = durationsMs.toSorted((a, b) => a - b);
  const at = (part: number): number =>
    Number((sorted[Math.ceil(sorted.length * part) - 1] ?? Number.NaN).toFixed(1));
  return { count: sorted.length, p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1) };
}

function delaysLine({
  phase,
  follower,
  late,
  lateByUs,
  sentLateByUs,
  onTheWay,
  othersCores,
}: Delays): string {
  return [
    `${phase.padEnd(20)} ${follower}`,
    `late ${shown(late)} (${late.count})`,
    `with cores ${shown(lateByUs)}`,
    `sent ${shown(sentLateByUs)}`,
    `on the way: control ${shown(onTheWay.control)}, bulk ${shown(onTheWay.bulk)}`,
    `others ${othersCores}`,
  ].join('  ');
}

/** Median, 99th percentile, maximum. */
function shown({ p50Ms, p99Ms, maxMs }: Spread): string {
  return `${p50Ms}/${p99Ms}/${maxMs} ms`;
}

await withStoreRoot('heartbeat-delays', main);
