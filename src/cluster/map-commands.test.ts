// The commands of the partition map, and the bytes of both.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../base/codec.ts';
import { isKommanderError } from '../base/errors.ts';
import { seededRandom } from '../base/random.ts';
import { brokenRuleOf, evenRanges, spaceCountMax } from './hash-ranges.ts';
import { type MapCommand, nextMap } from './map-commands.ts';
import { mapCodec, mapCommandCodec, rangeStepCodec } from './map-format.ts';
import { defaultPlacement, firstMap, mapLimits, type PartitionMap } from './partition-map.ts';
import { withPhases } from './roster.ts';
import { decodeSystemState, encodeSystemState, genesisState } from './system-state.ts';

const system = genesisState(new Map([['a', undefined]]), 3);
const create: MapCommand = {
  kind: 'create',
  placement: defaultPlacement,
  voters: [1],
  learners: [],
};
const split = (partitionId: number, atHash?: number): MapCommand => ({
  kind: 'split',
  partitionId,
  atHash,
});
const merge = (targetId: number, sourceId: number): MapCommand => ({
  kind: 'merge',
  targetId,
  sourceId,
});

function after(map: PartitionMap, ...commands: MapCommand[]): PartitionMap {
  return commands.reduce((present, command) => nextMap(present, command, system), map);
}

function finished(map: PartitionMap): PartitionMap {
  const [change] = map.changes;
  return change === undefined ? map : finished(after(map, { ...change, kind: 'advance' }));
}

test('after any commands every hash has one owner, and a range changes only with its version (slow)', () => {
  const random = seededRandom(1);
  let { map } = system;
  const anyId = (): number => [...map.entries.keys()][random.below(map.entries.size)] ?? 0;
  for (let step = 0; step < 2_000; step++) {
    const change = map.changes[random.below(map.changes.length + 1)] ?? {
      version: 1,
      phase: 'applying',
    };
    const advance: MapCommand = { kind: 'advance', version: change.version, phase: change.phase };
    const commands: MapCommand[] = [
      advance,
      advance,
      { kind: 'cancel', version: change.version },
      { kind: 'remove', partitionId: anyId() },
      merge(anyId(), anyId()),
    ];
    if (map.entries.size < 6) commands.push(create, split(anyId()));
    const command: MapCommand = commands[random.below(commands.length)] ?? create;
    assert.deepEqual(decode(mapCommandCodec, encode(mapCommandCodec, command)), command);
    const before = map;
    try {
      map = after(map, command);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
    }
    assert.equal(brokenRuleOf(map.ranges), undefined);
    assert.deepEqual(decodeSystemState(encodeSystemState({ ...system, map })).map, map);
    for (const [id, { range, rangeVersion }] of map.entries) {
      const former = before.entries.get(id);
      if (former === undefined) assert.equal(id, before.nextPartitionId);
      else if (rangeVersion <= former.rangeVersion) assert.deepEqual(range, former.range);
    }
  }
  assert.ok(map.mergedIds.length > 10);
});

test('a refusal says what would be right', () => {
  const map = finished(after(system.map, create, split(1, 1)));
  const refusals: [MapCommand, RegExp][] = [
    [split(0), /the system partition/],
    [split(9), /has partitions 0 to 5/],
    [split(1), /a single hash/],
    [split(5, 1), /can be split at 2 to 1431655764, not at 1/],
    [split(4), /created without keys/],
    [merge(5, 3), /can be merged with partition 1 or partition 2/],
    [merge(2, 2), /not its neighbour/],
    [{ kind: 'remove', partitionId: 3 }, /merge it into partition 2 instead/],
  ];
  for (const [command, message] of refusals) assert.throws(() => after(map, command), { message });
  const leaving = withPhases(system, () => 'leaving') ?? assert.fail();
  assert.throws(() => nextMap(map, create, leaving), { code: 'PARTITION_BUSY' });
});

test('a merge whose source may be sealed is not cancelled, and a late end of a phase has no effect', () => {
  const aligned: MapCommand = { kind: 'advance', version: 1, phase: 'aligning' };
  const map = after(system.map, merge(1, 2), aligned);
  assert.equal(after(map, { kind: 'cancel', version: 1 }, aligned), map);
});

test('partitions, ids, changes and remembered merges are bounded', () => {
  assert.throws(() => after(firstMap(evenRanges(65_535)), create), /the maximum/);
  assert.throws(() => after({ ...system.map, nextPartitionId: 2 ** 31 }, split(1)), /used up/);
  const splits = Array.from({ length: mapLimits.changesMax }, (_, at) => split(at + 1));
  const busy = after(firstMap(evenRanges(20)), ...splits);
  assert.throws(() => after(busy, split(20)), /16 other splits and merges/);
  const mergedIds = Array.from({ length: mapLimits.mergedIdsMax }, (_, at) => at + 4);
  assert.deepEqual(finished(after({ ...system.map, mergedIds }, merge(1, 2))).mergedIds, [
    ...mergedIds.slice(1),
    2,
  ]);
});

test('maps, commands and steps keep their bytes for ever', () => {
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
  const commands: [MapCommand, string][] = [
    [create, '01 00 0000 0101 00'],
    [split(1, 9), '01 02 01 0109'],
    [{ kind: 'advance', version: 2, phase: 'applying' }, '01 04 02 01'],
    [{ kind: 'cancel', version: 2 }, '01 05 02'],
    [
      { kind: 'place', partitionId: 2, placement: { replicationFactor: 1, labels: ['x'] } },
      '01 06 02 0101 010178',
    ],
    [
      { kind: 'policy', isDefault: false, replicationFactor: 3, isBalancing: undefined },
      '01 07 00 0103 00',
    ],
    [{ kind: 'sites', sites: [{ nodeId: 'a', zone: 'z', labels: [] }] }, '01 08 01 0161 01017a 00'],
  ];
  const map = after(firstMap(evenRanges(1), 'prefix'), ...commands.map(([command]) => command));
  const change = map.changes[0] ?? assert.fail();
  const golden: [Uint8Array, string][] = [
    ...commands.map(([command, bytes]): [Uint8Array, string] => [
      encode(mapCommandCodec, command),
      bytes,
    ]),
    [encode(mapCommandCodec, { kind: 'remove', partitionId: 2 }), '01 01 02'],
    [encode(mapCommandCodec, merge(1, 3)), '01 03 01 03'],
    [
      encode(rangeStepCodec, { ...change, kind: 'split', voters: [1], learners: [] }),
      '01 00 020103 098080808010 0101 00',
    ],
    [encode(rangeStepCodec, { ...change, kind: 'seal' }), '01 01 020103 098080808010'],
    [
      encode(rangeStepCodec, { ...change, kind: 'merge', sourceIndex: 7 }),
      '01 02 020103 098080808010 07',
    ],
    [
      encode(mapCodec, map),
      `01 06 01 04
       03  01 010009 02 00 0000  02 00 00 01010100 0101010178  03 01098080808010 02 020102 0000
       01 00 020103 098080808010 02  00  010300  01 0161 01017a 00`,
    ],
  ];
  for (const [bytes, expected] of golden) assert.equal(hex(bytes), expected.replace(/\s/g, ''));
});

const add = (name: string, partitionCount = 1, dropsUnnamed = false): MapCommand => ({
  kind: 'addMachine',
  name,
  partitionCount,
  replicas: [{ voters: [1], learners: [] }],
  dropsUnnamed,
});

test('a name gets its partitions once, and a named space 0 is never dropped', () => {
  const map = after(system.map, { kind: 'nameMachine', name: 'shop' }, add('shows', 2, true));
  assert.deepEqual(map.machines, ['shop', 'shows']);
  assert.deepEqual([...map.entries.keys()], [1, 2, 3, 4, 5]);
  assert.equal(after(map, add('shows', 9), add('shop'), { kind: 'nameMachine', name: 'x' }), map);
  assert.throws(() => after(map, merge(3, 4)), { code: 'PARTITION_REFUSED' });
  const removal: MapCommand = { kind: 'removeMachine', name: 'shows' };
  assert.throws(() => after(map, split(4), removal), { code: 'PARTITION_BUSY' });
  assert.deepEqual(after(map, removal, add('shows')).machines, ['shop', undefined, 'shows']);
});

test('names are refused beyond the limits of spaces and of partitions', () => {
  const full = { ...system.map, machines: Array<undefined>(spaceCountMax).fill(undefined) };
  assert.throws(() => after(full, add('x')), { message: /1024 machines, the maximum/ });
  assert.throws(() => after(system.map, add('x', 65_533)), { message: /65532 are left/ });
});

test('a map with names has these bytes', () => {
  const map = after(system.map, add('m', 1, true));
  const bytes = encode(mapCodec, map);
  assert.deepEqual(decode(mapCodec, bytes), map);
  assert.deepEqual(
    [...bytes],
    [
      ...[2, 1, 0, 5, 1, 4, 1, 128, 128, 128, 128, 16, 128, 128, 128, 128, 32, 0],
      ...[1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 1, 109],
    ],
  );
});
