// When a peer counts as gone, and destroyed sessions that do not close: over TLS they can wait
// forever for such a peer.

import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import type { Http2Session } from 'node:http2';
import { Socket } from 'node:net';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { SessionMonitor } from './session-monitor.ts';

const keepAliveMs = 400;

/** A session that says that it is destroyed, and goes on waiting. */
class WaitingSession extends EventEmitter {
  destroyed = false;
  readonly pings: ((error: null) => void)[] = [];

  ping(answered: (error: null) => void): void {
    this.pings.push(answered);
  }

  destroy(): void {
    this.destroyed = true;
  }
}

function openKeeper() {
  const clock = virtualClock();
  const sessions = new SessionMonitor(clock, keepAliveMs);
  const session = new WaitingSession();
  const connection = new Socket();
  sessions.add(session as unknown as Http2Session, connection);
  return { clock, sessions, session, connection };
}

test('the connection of a destroyed session that does not close is closed after a turn', () => {
  const { clock, session, connection } = openKeeper();
  session.destroy();
  clock.advance(keepAliveMs);
  assert.equal(connection.destroyed, false);
  clock.advance(keepAliveMs);
  assert.equal(connection.destroyed, true);
});

test('close also closes the connections of sessions that do not close by themselves', () => {
  const { clock, sessions, session, connection } = openKeeper();
  sessions.close();
  assert.equal(session.destroyed, true);
  assert.equal(connection.destroyed, false);
  clock.advance(keepAliveMs);
  assert.equal(connection.destroyed, true);
});

test('no timer is left when all sessions have closed', () => {
  const { clock, sessions, session } = openKeeper();
  sessions.close();
  session.emit('close');
  assert.equal(clock.timerCount, 0);
});

test('a silent peer loses its session after three PINGs', () => {
  const { clock, session } = openKeeper();
  clock.advance(3 * keepAliveMs);
  assert.equal(session.destroyed, false);
  clock.advance(keepAliveMs);
  assert.deepEqual([session.destroyed, session.pings.length], [true, 3]);
});

test('a paused or overloaded node keeps the session of a peer whose answers wait to be read', () => {
  const { clock, session } = openKeeper();
  for (const unansweredCount of [1, 2, 3, 3]) {
    clock.advance(unansweredCount * keepAliveMs);
    // After a pause, timers run before input is read.
    clock.stall(100 * keepAliveMs);
    clock.advance(0);
    assert.equal(session.destroyed, false, `with ${unansweredCount} PINGs under way`);
    for (const answer of session.pings.splice(0)) answer(null);
  }
});

test('a node that is always late still notices a silent peer', () => {
  const { clock, session } = openKeeper();
  for (let turn = 0; turn < 5; turn++) {
    clock.stall(10 * keepAliveMs);
    clock.advance(0);
  }
  assert.equal(session.destroyed, true);
});
