// The floor (`floor-replica.ts`) with callers in its leader. It speaks the protocol of
// `../support/peer-cluster.ts`.

import { randomBytes } from 'node:crypto';
import { createInterface } from 'node:readline';
import { CallRecord } from '../support/call-record.ts';
import { ClosedLoop } from '../support/closed-loop.ts';
import type { PeerReading } from '../support/peer-cluster.ts';
import { FloorReplica } from './floor-replica.ts';

const replica = new FloorReplica(process.argv.slice(2));
const { isLeader, synced } = replica;
const record = new CallRecord();
let data = randomBytes(1);
let loadStart = { syncedBytes: 0, appliedCount: 0 };
let loop: ClosedLoop | undefined;

for await (const line of createInterface(process.stdin)) {
  const [command, inFlight, bytes] = line.split(' ');
  if (command === 'load') await setLoad(Number(inFlight), Number(bytes));
  console.log(JSON.stringify(reading()));
}
process.exit(0);

async function setLoad(inFlight: number, bytes: number): Promise<void> {
  await loop?.stop();
  await replica.joinOthers();
  loadStart = { syncedBytes: synced.bytes, appliedCount: appliedCount() };
  data = randomBytes(bytes);
  loop = inFlight > 0 ? new ClosedLoop(record, inFlight, () => replica.write(data)) : undefined;
}

function appliedCount(): number {
  return loadStart.appliedCount + (synced.bytes - loadStart.syncedBytes) / data.length;
}

function reading(): PeerReading {
  const { user, system } = process.cpuUsage();
  return {
    isLeader,
    isLoaded: loop !== undefined,
    atMs: performance.now(),
    cpuMicros: user + system,
    completedCount: record.completedCount,
    appliedCount: appliedCount(),
    failures: {},
    latencies: record.takeLatencies(),
    syncCount: synced.count,
  };
}
