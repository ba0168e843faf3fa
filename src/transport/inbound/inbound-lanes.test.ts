// Which of a peer's connections is used, and how long a replaced one stays open.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Lane } from '../../ports/transport.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { handshakeWith } from '../protocol/handshake.ts';
import type { Link } from '../shared/link.ts';
import { type InboundLane, InboundLanes } from './inbound-lanes.ts';

function openLanes() {
  const clock = virtualClock();
  const lanes = new InboundLanes(clock);
  const ended: string[] = [];
  const handshakeOf = (startId: string, lane: Lane = Lane.bulk) =>
    handshakeWith('a', lane, { clusterId: 'cluster', nodeId: 'b', incarnation: 1, startId });
  /** A lane that is connected, of a process that answers PINGs. */
  const add = (
    name: string,
    kind?: Lane,
    ping = (answered: (error: null) => void) => answered(null),
  ): InboundLane => {
    const lane: InboundLane = {
      handshake: handshakeOf('one', kind),
      link: { ping } as Link,
      secret: undefined,
      end() {
        ended.push(name);
        lanes.remove(lane);
      },
    };
    lanes.add(lane);
    return lane;
  };
  /** What another process with the identity of the peer is told. */
  const codeFor = (startId: string): string | undefined => {
    let code: string | undefined = 'undecided';
    lanes.admit(handshakeOf(startId), (error) => {
      code = error?.code;
    });
    return code;
  };
  return { clock, lanes, ended, add, handshakeOf, codeFor };
}

test('the two lanes of a peer do not replace each other', () => {
  const { clock, ended, add } = openLanes();
  for (const lane of Object.values(Lane)) add(lane, lane);
  clock.advance(10_000);
  assert.deepEqual(ended, []);
});

test('a replaced connection may deliver for two more seconds', () => {
  const { clock, ended, add } = openLanes();
  add('first');
  add('second');
  clock.advance(1_999);
  assert.deepEqual(ended, []);
  clock.advance(1);
  assert.deepEqual(ended, ['first']);
  add('third');
  add('fourth');
  assert.deepEqual(ended, ['first', 'second']);
});

test('a replaced connection is valid again when the newer one ends first', () => {
  const { clock, lanes, ended, add, codeFor } = openLanes();
  add('first');
  const second = add('second');
  clock.advance(1_000);
  lanes.remove(second);
  assert.equal(codeFor('two'), 'NODE_COPIED');
  clock.advance(5_000);
  assert.deepEqual(ended, []);
});

test('a replaced connection that has ended leaves no timer', () => {
  const { clock, lanes, add } = openLanes();
  const first = add('first');
  add('second');
  lanes.remove(first);
  assert.equal(clock.timerCount, 0);
});

test('a copied node is not admitted when the called node was suspended while it checked the first process', () => {
  const { clock, lanes, add, handshakeOf } = openLanes();
  let answer = (): void => {};
  add('first', Lane.bulk, (answered) => {
    answer = () => answered(null);
  });
  let code: string | undefined = 'undecided';
  lanes.admit(handshakeOf('two'), (error) => {
    code = error?.code;
  });
  clock.stall(5_000);
  // Timers that are late go first; then comes what arrived meanwhile.
  clock.advance(0);
  assert.equal(code, 'undecided');
  answer();
  assert.equal(code, 'NODE_COPIED');
});

test('a process that does not respond for a second is replaced', () => {
  const { clock, lanes, ended, add, handshakeOf } = openLanes();
  add('first', Lane.bulk, () => {});
  let isLetIn = false;
  lanes.admit(handshakeOf('two'), (error) => {
    isLetIn = error === undefined;
  });
  clock.advance(999);
  assert.equal(isLetIn, false);
  clock.advance(1);
  assert.equal(isLetIn, true);
  assert.deepEqual(ended, ['first']);
});

test('a peer has found this node only with both its control and its bulk lane', () => {
  const { lanes, add } = openLanes();
  const control = add('control', Lane.control);
  assert.equal(lanes.hasPeer('b'), false);
  add('bulk', Lane.bulk);
  assert.equal(lanes.hasPeer('b'), true);
  control.end();
  assert.equal(lanes.hasPeer('b'), false);
});
