// The protocol version of two nodes: the newest one that both support, or none.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { protocolVersionMax, protocolVersionMin } from '../../base/release.ts';
import { Lane } from '../../ports/transport.ts';
import { commonVersion, handshakeProblem, handshakeWith } from './handshake.ts';

const called = { clusterId: 'one', nodeId: 'a', incarnation: 1, startId: 'x' };
const caller = { ...called, nodeId: 'b' };

test('two nodes use the newest common version, and refuse each other if there is none', () => {
  /** Versions of the caller, newest version of the called node, what they speak. */
  const cases = [
    [1, 2, 2, 2],
    [2, 9, 2, 2],
    [2, 2, 3, 2],
    [2, 9, 3, 3],
    [1, 1, 2, undefined],
    [3, 9, 2, undefined],
    [0, 0, 2, undefined],
  ] as const;
  for (const [versionMin, versionMax, ownVersionMax, expected] of cases) {
    const handshake = { ...handshakeWith('a', Lane.control, caller), versionMin, versionMax };
    const error = handshakeProblem(called, handshake, ownVersionMax);
    assert.equal(error?.code, expected === undefined ? 'PROTOCOL_VERSION' : undefined);
    if (error === undefined) assert.equal(commonVersion(handshake, ownVersionMax), expected);
  }
});

test('a handshake has all versions that this release supports', () => {
  const { versionMin, versionMax } = handshakeWith('a', Lane.bulk, caller);
  assert.deepEqual([versionMin, versionMax], [protocolVersionMin, protocolVersionMax]);
  assert.deepEqual([protocolVersionMin, protocolVersionMax], [2, 2]);
});

test('a caller that is held to protocol 1 is told which option to remove', () => {
  const handshake = { ...handshakeWith('a', Lane.control, caller), versionMin: 1, versionMax: 1 };
  assert.match(
    handshakeProblem(called, handshake, 2)?.message ?? '',
    /without.*protocolVersionMax/,
  );
});
