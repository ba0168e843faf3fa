// Records what member c of a real cluster gets and says over gRPC: votes, heartbeats, appends, a
// write that is passed on, reads, a snapshot, and its own leadership. Tests play the file to later
// versions, so one is kept per protocol version.
//
//   node scripts/record-session.ts test/fixtures/protocol-2.ndjson

import process from 'node:process';
import { must } from '../src/base/assert.ts';
import { utf8Bytes } from '../src/base/bytes.ts';
import { staticDiscovery } from '../src/discovery/static.ts';
import { type KommanderNode, openNode } from '../src/index.ts';
import type { NodeId } from '../src/ports/transport.ts';
import { systemClock } from '../src/time/system-clock.ts';
import { grpcTransport } from '../src/transport/grpc.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { openFrameRelay } from '../test/support/frame-relay.ts';
import { type Journal, journal } from '../test/support/journal.ts';
import { freePorts } from '../test/support/ports.ts';
import {
  callMember,
  endOf,
  type RecordedCall,
  type RecordedStep,
  writeSession,
} from '../test/support/session-record.ts';

const path = must(process.argv[2], 'usage: node scripts/record-session.ts FILE');
const recorded: NodeId = 'c';
const nodeIds: readonly NodeId[] = ['a', 'b', recorded];

const steps: RecordedStep[] = [];
let isOver = false;
let streams = 0;
const wallMs = Date.now();
steps.push({ wallMs });
const ports = await freePorts(nodeIds.length);
const endpoints = Object.fromEntries(nodeIds.map((id, i) => [id, `127.0.0.1:${ports[i]}`]));
const relays = await Promise.all(
  nodeIds.map((nodeId) =>
    openFrameRelay({
      nodeId,
      endpoint: must(endpoints[nodeId], 'every node has an endpoint'),
      nextStream: () => ++streams,
      tell: (step) => {
        if (!isOver) steps.push(step);
      },
    }),
  ),
);
const journals = new Map<NodeId, Journal>();

/** Everybody reaches c, and c everybody, through a relay; the others reach each other directly. */
function endpointsFor(self: NodeId): Record<NodeId, string> {
  return Object.fromEntries(
    nodeIds.map((id, i) => {
      const relay = must(relays[i], 'every node has a relay').endpoint;
      const isRelayed = id !== self && (self === recorded || id === recorded);
      return [id, isRelayed ? relay : must(endpoints[id], 'every node has an endpoint')];
    }),
  );
}

async function open(nodeId: NodeId): Promise<KommanderNode> {
  const machine = journal();
  journals.set(nodeId, machine);
  return openNode({
    nodeId,
    members: nodeIds,
    listen: must(endpoints[nodeId], 'every node has an endpoint'),
    discovery: staticDiscovery(endpointsFor(nodeId)),
    transport: grpcTransport({ backoffMsMin: 5, backoffMsMax: 20 }),
    wal: memoryWal(),
    stateMachine: () => machine,
    trailingEntries: 0,
    ...(nodeId === recorded ? { clock: { ...systemClock, wallMs: () => wallMs } } : {}),
    tickMs: 20,
    heartbeatTicks: 10,
    // c campaigns only when it is told to.
    electionTicks: nodeId === recorded ? 1_000 : 30,
  });
}

const nodes = new Map(await Promise.all(nodeIds.map(async (id) => [id, await open(id)] as const)));
const node = (nodeId: NodeId): KommanderNode => must(nodes.get(nodeId), 'the node runs');
const c = node(recorded);

async function call(made: RecordedCall): Promise<void> {
  steps.push({ call: made });
  await callMember(c, made);
}

async function write(writer: KommanderNode, text: string): Promise<void> {
  await writer.replicate(1, 'text', utf8Bytes(text));
}

/** All have applied the same. */
async function converge(): Promise<void> {
  const ends = (): number[] =>
    [...nodes.values()].map(({ nodeId }) => journals.get(nodeId)?.entries.at(-1)?.index ?? 0);
  while (new Set(ends()).size > 1) await new Promise((resolve) => setTimeout(resolve, 5));
}

await Promise.all([...nodes.values()].map((each) => each.waitForLeader(0)));
const leader = node(await c.waitForLeader(1));
await write(leader, 'from the leader');
await call({ write: 'passed on by c' });
await call('read');
await converge();

// What c misses is compacted meanwhile, so that it is sent a snapshot.
for (const relay of relays) relay.setBroken(true);
await write(leader, 'while c is away');
await leader.checkpoint(1);
await write(leader, 'behind the checkpoint');
for (const relay of relays) relay.setBroken(false);
await converge();

await call('lead');
await call({ write: 'from c as the leader' });
await call('read');
await write(leader, 'passed on to c');
await converge();

isOver = true;
steps.push({ end: endOf(c, must(journals.get(recorded), 'c has a journal')) });
await Promise.all([...nodes.values()].map((each) => each.close()));
await Promise.all(relays.map((relay) => relay.close()));
writeSession(path, steps);
console.log(`${steps.length} steps: ${path}`);
