// What do the heartbeats of idle partitions cost on their way, in protocol 1 (an item each) and in
// protocol 2 (in runs)? One frame of them is encoded, joined and decoded, and so is the answer to
// it. Both versions take turns in one process, so that the ratio holds on a busy machine too.
//
//   npm run bench -- heartbeats [--rounds 400] [--json]

import { parseArgs } from 'node:util';
import type { Frame, FrameItem } from '../src/ports/transport.ts';
import { FrameDecoder } from '../src/transport/frames/frame-decoder.ts';
import { FrameEncoder } from '../src/transport/frames/frame-encoder.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '400' },
    json: { type: 'boolean', default: false },
  },
});
const rounds = Number(values.rounds);
const versions = [1, 2] as const;

const encoder = new FrameEncoder({
  frameBytesMax: 4_456_448,
  frameBytesTarget: 1_048_576,
  headroomBytes: 5,
});
const decoder = new FrameDecoder();

/** Partitions that had some elections and some thousands of writes, and rest now. */
function framesOf(partitions: number): readonly Frame[] {
  const heartbeats = Array.from({ length: partitions }, (_, i): FrameItem => {
    const numbers = { from: 1, to: 2, term: 2 + (i % 7), readRound: undefined };
    const leaderCommit = 1_000 + ((i * 7_919) % 100_000);
    return {
      ...{ kind: 'raft', partitionId: i + 1 },
      message: { type: 'heartbeat', ...numbers, leaderCommit },
    };
  });
  const answers = Array.from({ length: partitions }, (_, i): FrameItem => {
    const numbers = { from: 2, to: 1, term: 2 + (i % 7), readRound: undefined };
    return { kind: 'raft', partitionId: i + 1, message: { type: 'heartbeatResponse', ...numbers } };
  });
  return [heartbeats, answers].map((items) => ({ timestamp: 900_173_813_002_240, items }));
}

interface Cost {
  micros: number;
  bytes: number;
}

function travel(frame: Frame, version: number): Cost {
  const startedMs = performance.now();
  let bytes = 0;
  let received = 0;
  for (const { chunks, byteLength } of encoder.encode(frame, version).frames) {
    bytes += byteLength;
    const joined = new Uint8Array(Buffer.concat(chunks)).subarray(5);
    received += decoder.decode(joined).frame.items.length;
  }
  if (received !== frame.items.length) throw new Error(`${received} items arrived`);
  return { micros: (performance.now() - startedMs) * 1_000, bytes };
}

const results = [];
for (const partitions of [1_000, 10_000]) {
  const frames = framesOf(partitions);
  const costs = new Map(versions.map((version) => [version, [] as Cost[]]));
  for (let round = -50; round < rounds; round++) {
    for (const version of versions) {
      const cost = { micros: 0, bytes: 0 };
      for (const frame of frames) {
        const { micros, bytes } = travel(frame, version);
        cost.micros += micros;
        cost.bytes += bytes;
      }
      if (round >= 0) costs.get(version)?.push(cost);
    }
  }
  const [before, after] = versions.map((version) => {
    const all = costs.get(version) ?? [];
    return { micros: median(all.map(({ micros }) => micros)), bytes: all[0]?.bytes ?? 0 };
  });
  if (before === undefined || after === undefined) throw new Error('both versions were measured');
  const result = {
    partitions,
    microsBefore: Math.round(before.micros),
    microsAfter: Math.round(after.micros),
    timeRatio: Number((before.micros / after.micros).toFixed(2)),
    bytesBefore: before.bytes,
    bytesAfter: after.bytes,
    bytesRatio: Number((before.bytes / after.bytes).toFixed(2)),
  };
  results.push(result);
  if (!values.json) console.log(result);
}
if (values.json) console.log(JSON.stringify({ benchmark: 'heartbeats', results }));
