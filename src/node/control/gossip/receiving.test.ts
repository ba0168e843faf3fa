// The bootstrap record on disk, and small parts without a test file of their own: the state of
// partition 0, payloads, events and numbers in the store's metadata.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { MalformedBytesError } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import { genesisState } from '../../../cluster/system-state.ts';
import { type Entry, EntryKind } from '../../../raft/types.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../../testing/snapshot-bytes.ts';
import { eventHub } from '../../shared/events.ts';
import {
  clusterIdOf,
  decodeGenesis,
  encodeGenesis,
  type Genesis,
  newGenesis,
  restoredGenesis,
} from '../../shared/formats/genesis-record.ts';
import { decodeNumber, encodeNumber } from '../../shared/formats/meta.ts';
import {
  decodePayload,
  encodePayload,
  OutgoingPayload,
  outgoingPayloadFrom,
  payloadTimestamp,
  typeBytes,
} from '../../shared/formats/payload.ts';
import { systemMachine } from '../system-machine.ts';

const members = new Map([
  ['b', '127.0.0.1:2'],
  ['a', '127.0.0.1:1'],
]);

test('a decoded bootstrap record equals the encoded one', () => {
  const genesis = newGenesis(genesisState(members, 3), 'a', 'nonce of a');
  genesis.admissions.set('b', { nonce: 'nonce of b', replicaId: 1_026 });
  genesis.isComplete = true;
  const decoded = decodeGenesis(encodeGenesis(genesis));
  assert.deepEqual(decoded, genesis);
});

test('a restored cluster has its own id, which depends on the backup and is stored', () => {
  const record = genesisState(members, 3);
  const from = (origin: string): Genesis =>
    restoredGenesis({ record, nodeId: 'a', nonce: 'n', origin });
  const ids = [newGenesis(record, 'a', 'n'), from('one'), from('other')].map(clusterIdOf);
  assert.equal(new Set(ids).size, 3);
  assert.deepEqual(decodeGenesis(encodeGenesis(from('one'))), from('one'));
});

test('golden bytes: the bootstrap record of a restored cluster, version 2', () => {
  const record = genesisState(new Map([['a', 'h:1']]), 1);
  const genesis = restoredGenesis({ record, nodeId: 'a', nonce: 'n', origin: 'hash' });
  assert.equal(
    Buffer.from(encodeGenesis(genesis)).toString('hex'),
    '0201' +
      '0468617368' +
      '11' +
      '0101016101' +
      '03683a31' +
      '00' +
      '0101' +
      '8080808010' +
      '01' +
      '0161' +
      '016e' +
      '01',
  );
});

test('golden bytes: the bootstrap record of a cluster with gaps, version 3', () => {
  const record = genesisState(new Map([['a', 'h:1']]), 1);
  const acceptance = { record, nodeId: 'a', nonce: 'n', origin: 'hash' };
  const gaps = new Map([[0, [{ afterIndex: 2, throughIndex: 9 }]]]);
  const genesis = restoredGenesis({ ...acceptance, gaps });
  const bytes = encodeGenesis(genesis);
  assert.equal(
    Buffer.from(bytes).toString('hex'),
    '0301' + '0468617368' + '0400010209' + '11010101610103683a310001018080808010' + '010161016e01',
  );
  assert.deepEqual(decodeGenesis(bytes), genesis);
  assert.notEqual(clusterIdOf(genesis), clusterIdOf(restoredGenesis(acceptance)));
});

test('the cluster id depends on the members and the number of partitions', () => {
  const idOf = (list: ReadonlyMap<string, string>, partitions: number): string =>
    clusterIdOf(newGenesis(genesisState(list, partitions), 'a', 'any'));
  const reversed = new Map([...members].reverse());
  assert.equal(idOf(members, 3), idOf(reversed, 3));
  assert.notEqual(idOf(members, 3), idOf(members, 4));
  assert.notEqual(idOf(members, 3), idOf(new Map([['a', '127.0.0.1:1']]), 3));
  assert.notEqual(idOf(members, 3), idOf(new Map([...members, ['a', '127.0.0.1:9']]), 3));
});

test('partition 0 restores members and partition map from its snapshot, not from the options', async () => {
  const { control: replicated } = (await layersOf({ partitions: 3 })).host;
  const { control } = (await layersOf({ members: ['a'] })).host;
  const { map } = control.cluster;
  const source = await (systemMachine(replicated).snapshot?.() ??
    assert.fail('it gives its state'));
  await systemMachine(control).restore?.(snapshotDataOf(await bytesOfSnapshot(source)));
  assert.deepEqual(control.system.state, replicated.system.state);
  assert.deepEqual(control.cluster.roster, replicated.system.state);
  assert.equal(control.cluster.map, map);
  assert.equal(control.system.isApplied, true);
});

test('the stored form of a bootstrap record does not change', () => {
  const genesis = newGenesis(genesisState(new Map([['a', 'h:1']]), 1), 'a', 'n');
  assert.equal(
    Buffer.from(encodeGenesis(genesis)).toString('hex'),
    '010111' + '0101016101' + '03683a3100' + '0101' + '8080808010' + '01' + '0161' + '016e01',
  );
});

test('a bootstrap record of another version is refused, and a truncated one is reported as corrupt', () => {
  const bytes = encodeGenesis(newGenesis(genesisState(members, 1), 'a', 'n'));
  const later = bytes.slice();
  later[0] = 5;
  assert.throws(() => decodeGenesis(later), { code: 'WAL_VERSION' });
  for (let end = 0; end < bytes.length; end++) {
    assert.throws(() => decodeGenesis(bytes.subarray(0, end)), { code: 'WAL_CORRUPT' });
  }
});

test('a number in the metadata of a store is read, absent or reported as corrupt', () => {
  for (const value of [0, 1, 2 ** 32, Number.MAX_SAFE_INTEGER]) {
    assert.equal(decodeNumber(encodeNumber(value)), value);
  }
  assert.equal(decodeNumber(undefined), 0);
  assert.throws(() => decodeNumber(new Uint8Array(3)), { code: 'WAL_CORRUPT' });
});

function entryOf(bytes: Uint8Array): Entry {
  return { index: 1, term: 1, kind: EntryKind.normal, bytes, start: 0, end: bytes.byteLength };
}

test('a payload carries type, timestamp and data without changing them', () => {
  for (const type of ['x', 'ü'.repeat(127), 'x'.repeat(255), '\u{1f600}']) {
    for (const data of [new Uint8Array(0), new Uint8Array([0]), new Uint8Array(1_000).fill(255)]) {
      const payload = new OutgoingPayload(typeBytes(type), data);
      payload.timestamp = Number.MAX_SAFE_INTEGER - 1;
      const entry = entryOf(encodePayload(payload));
      assert.deepEqual(decodePayload(entry), { type, timestamp: payload.timestamp, data });
      assert.equal(payloadTimestamp(entry), payload.timestamp);
      const forwarded = outgoingPayloadFrom(encodePayload(payload));
      assert.deepEqual([forwarded.type, forwarded.data], [payload.type, data]);
      assert.equal(forwarded.timestamp, 0, 'the leader gives the timestamp');
    }
  }
});

test('the stored form of a payload does not change', () => {
  const payload = new OutgoingPayload(typeBytes('put'), new Uint8Array([7, 8]));
  payload.timestamp = 0x01_0203_0405;
  assert.equal(
    Buffer.from(encodePayload(payload)).toString('hex'),
    '03' + '707574' + '0504030201000000' + '0708',
  );
});

test('types beyond the size of the type cache are still distinguished', () => {
  const types = Array.from({ length: 100 }, (_, i) => `type ${i}`);
  for (const type of [...types, ...types.toReversed()]) {
    const bytes = encodePayload(new OutgoingPayload(typeBytes(type), new Uint8Array(1)));
    assert.equal(decodePayload(entryOf(bytes)).type, type);
  }
});

test('a malformed forwarded payload is refused', () => {
  const whole = encodePayload(new OutgoingPayload(typeBytes('put'), new Uint8Array(0)));
  for (let end = 0; end < whole.length; end++) {
    assert.throws(() => outgoingPayloadFrom(whole.subarray(0, end)), MalformedBytesError);
  }
  const withoutType = whole.slice();
  withoutType[0] = 0;
  assert.throws(() => outgoingPayloadFrom(withoutType), MalformedBytesError);
  const badText = whole.slice();
  badText[1] = 0xff;
  assert.throws(() => outgoingPayloadFrom(badText), MalformedBytesError);
});

test('every listener gets the events that it subscribed to until it is removed', () => {
  const reports: unknown[] = [];
  const hub = eventHub((event) => reports.push(event.name));
  const heard: string[] = [];
  const first = (): void => {
    heard.push('first');
  };
  assert.equal(hub.has('restoreStarted'), false);
  hub.on('restoreStarted', first);
  hub.on('restoreStarted', () => {
    heard.push('second');
    throw new KommanderError('no', { code: 'INTERNAL_ERROR' });
  });
  hub.on('restoreStarted', () => {
    heard.push('third');
  });
  hub.emit('restoreStarted', { partitionId: 1 });
  assert.deepEqual(heard, ['first', 'second', 'third']);
  assert.deepEqual(reports, ['listener-failed']);
  hub.off('restoreStarted', first);
  hub.off('restoreFinished', () => {});
  hub.emit('restoreStarted', { partitionId: 1 });
  assert.equal(heard.length, 5);
  assert.equal(hub.has('restoreStarted'), true);
});
