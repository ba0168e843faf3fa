// Named logs in the partition map: their stored form, and their number.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MalformedBytesError } from '../base/bytes.ts';
import { decode, encode } from '../base/codec.ts';
import { type MapCommand, nextMap } from './map-commands.ts';
import { mapCodec, mapCommandCodec } from './map-format.ts';
import { namedLogsMax } from './named-logs.ts';
import { defaultPlacement, indexEntries, type MapEntry } from './partition-map.ts';
import { genesisState } from './system-state.ts';

const system = genesisState(new Map([['a', undefined]]), 1);
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

function creation(name: string): MapCommand {
  const log = { name, keep: { ms: 300 } };
  return { kind: 'createLog', log, placement: defaultPlacement, voters: [1], learners: [] };
}

test('golden bytes: the commands, and the end of a map of format 4', () => {
  const log = '016f' + '00' + '01ac02';
  assert.equal(hex(encode(mapCommandCodec, creation('o'))), `010f${log}0000010100`);
  const change = { kind: 'setRetention', partitionId: 2, keep: { bytes: 9 } } as const;
  assert.equal(hex(encode(mapCommandCodec, change)), '011002010900');
  const map = nextMap(system.map, creation('o'), system);
  assert.match(hex(encode(mapCodec, map)), new RegExp(`^04.*00000102${log}$`));
  assert.deepEqual(decode(mapCodec, encode(mapCodec, map)), map);
});

test('a map keeps an earlier format until it has had a log', () => {
  const made = nextMap(system.map, creation('o'), system);
  const removed = nextMap(made, { kind: 'remove', partitionId: 2 }, system);
  assert.deepEqual([encode(mapCodec, system.map)[0], encode(mapCodec, removed)[0]], [1, 4]);
});

test('a map is refused if a name is there twice, is not valid, or belongs to a range', () => {
  const map = ['o', 'p'].reduce((all, name) => nextMap(all, creation(name), system), system.map);
  const whole = hex(encode(mapCodec, map));
  for (const last of ['03016f', '03012a', '010170', '090170']) {
    const damaged = Buffer.from(whole.replace(/030170(?=0001ac02$)/, last), 'hex');
    assert.throws(() => decode(mapCodec, damaged), MalformedBytesError, last);
  }
});

test('the most logs with the longest names fit into a frame, and one more is refused', () => {
  const first = nextMap(system.map, creation('o'), system);
  const keep = { bytes: Number.MAX_SAFE_INTEGER, ms: Number.MAX_SAFE_INTEGER };
  const entries = Array.from({ length: namedLogsMax - 1 }, (_, at) => ({
    ...(first.entries.get(2) as MapEntry),
    partitionId: at + 3,
    log: { name: String(at).padEnd(128, '.'), keep },
  }));
  const indexed = indexEntries([...first.entries.values(), ...entries]);
  const full = { ...first, ...indexed, nextPartitionId: namedLogsMax + 2 };
  const bytes = encode(mapCodec, full);
  assert.ok(bytes.byteLength < 4 * 2 ** 20);
  assert.equal(decode(mapCodec, bytes).logIds.size, namedLogsMax);
  assert.equal(nextMap(full, creation('o'), system), full);
  assert.throws(() => nextMap(full, creation('p'), system), {
    code: 'PARTITION_REFUSED',
    message: /16384 named logs/,
  });
});
