// A record and a layout of a continuous backup, in which every field is used.

import type { BackupRecord, Layout } from '../../src/backup/format.ts';
import { genesisState } from '../../src/cluster/system-state.ts';
import type { Remembered } from '../../src/node-backup/state.ts';

const position = { index: 9, term: 2, timestamp: 77, gaps: [{ afterIndex: 3, throughIndex: 5 }] };
const base = { ...position, rangeVersion: 4, machineVersion: 6, pieceCount: 1, byteLength: 8 };

export const sampleLayout: Layout = {
  map: genesisState(new Map([['a', undefined]]), 2).map,
  system: position,
  bases: [
    {
      ...base,
      partitionId: 1,
      name: 's',
      content: { kind: 'state', machineIndex: 7, parts: [{ name: 'machine', byteLength: 8 }] },
    },
    { ...base, partitionId: 2, name: 'l', content: { kind: 'log', baseIndex: 3, baseTerm: 1 } },
  ],
};

export const sampleRecord: BackupRecord = {
  clusterId: 'c',
  sequence: 5,
  writtenMs: 61,
  runMs: 20,
  layout: 'l',
  neededSequence: 2,
  previousSequence: 4,
  timeMs: 60,
  changedMs: 62,
  spans: [{ fromSequence: 1, fromMs: 40, throughSequence: 5, throughMs: 60, untilMs: 63 }],
  tails: [
    { partitionId: 1, fromSequence: 2, fromRunMs: 10, byteLength: 3, index: 12, checksum: 99 },
  ],
  cuts: [{ timeMs: 60, timestamp: 88, indexes: [11] }],
  logs: [{ partitionId: 1, runs: Uint8Array.of(1, 2, 3) }],
};

const { map } = sampleLayout;
const indexes = new Map([...map.entries.keys()].map((id) => [id, 10 + id]));

/** What a node remembers during an outage of the store. */
export const sampleMemory: Remembered = {
  summary: {
    stamp: { term: 3, count: 7 },
    marks: [{ place: '/mnt', sequence: 5, timeMs: 60, digests: [9, 8], isLarge: false }],
    storedStamp: { term: 3, count: 6 },
    needs: [{ machine: 'shop', ofNewestCut: 2, ofAnyCut: 1 }],
  },
  cuts: [8, 9].map((count) => ({ stamp: { term: 3, count }, map, indexes, timestamp: 90 + count })),
  maps: [map],
};
