// What the commands show of the versions of a machine.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Bytes } from '../../src/base/bytes.ts';
import { encode } from '../../src/base/codec.ts';
import { upgradeText } from '../../src/cli/text/upgrade.ts';
import { OutgoingPayload } from '../../src/node/shared/index.ts';
import { describeEntry } from '../../src/offline/inspection.ts';
import { serviceStepCodec } from '../../src/ports/service-steps.ts';
import { EntryKind } from '../../src/raft/types.ts';
import { encodeCall } from '../../src/services/service/formats.ts';

function shown(type: string, data: Uint8Array): unknown {
  const payload = new OutgoingPayload(utf8Bytes(type), data);
  const bytes = new Uint8Array(payload.byteLength);
  payload.write(bytes, 0);
  const place = { index: 4, term: 1, start: 0, end: bytes.byteLength };
  return describeEntry({ ...place, kind: EntryKind.normal, bytes }).data;
}

test('the entries of a service are shown as text, and another entry of the type call as it is', () => {
  const step = encode(serviceStepCodec, { kind: 'switch', version: 2 });
  assert.equal(shown('_service', step), 'switch to version 2');
  const call = { name: 'book', key: 'lear', firstVersion: 1, lastVersion: 2, inputs: [{ n: 2n }] };
  assert.equal(shown('call', encodeCall(call)), 'book({ n: 2n }), key "lear", versions 1 … 2');
  assert.ok(shown('call', utf8Bytes('home')) instanceof Uint8Array);
});

test('upgrade status says when the old code may be deleted', () => {
  const textFor = (neededVersion: number | undefined, backup = {}): string => {
    const nodes = [{ node: 'a', oldestVersion: 1, newestVersion: 2, heldVersion: undefined }];
    const versions = [{ version: 2, partitions: [1] }];
    const machines = [
      { machine: 'shows', nodes, versions, heldBackBy: [], neededVersion, ...backup },
    ];
    const wayBack = { generation: 6, endedBy: [], isCertain: true, waitsFor: [] };
    return upgradeText({ nodes: [], features: [], wayBack, machines });
  };
  assert.match(textFor(1), /shows: 1 partition in version 2; a has 1 to 2\n {2}keep the code from/);
  assert.match(textFor(2), /before version 2 may be deleted; only backups from before/);
  assert.match(textFor(undefined), /delete no earlier code/);
  assert.match(
    textFor(2, { backupNeededVersion: 1 }),
    /older recovery points .* need the code from version 1/,
  );
  assert.match(textFor(2, { backupNeededVersion: 2 }), /no recovery point .* needs earlier code/);
  assert.match(textFor(2, { backupNeededVersion: 0 }), /backup needs is not known yet/);
});
