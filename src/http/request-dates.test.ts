// The limits on the delay of a request, and the node's watch for its own pauses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { busyLoop } from '../../test/support/busy-loops.ts';
import { virtualClock } from '../testing/virtual-clock.ts';
import { RequestDates, sentMsOf, wakingMs } from './request-dates.ts';

const timeMs = 1_000_000;

function openDates() {
  const time = virtualClock();
  const clock = busyLoop(time, () => {});
  const node = { _timeMs: () => timeMs };
  const closing = new AbortController().signal;
  const dates = new RequestDates({ node, clock, sessionMs: 20_000, closing });
  const admit = (sentMs?: number, keyAgeMs?: number, transferMs = 0): number =>
    dates.admit({ sentMs, arrivedMs: clock.monotonicMs() - transferMs }, keyAgeMs);
  return { time, clock, dates, admit };
}

test('a request is admitted only while its key is certainly remembered', () => {
  const { admit } = openDates();
  const refusal = {
    code: 'SESSION_EXPIRED',
    details: { reason: 'its date is not current', timeMs },
  };
  for (const [keyAgeMs, limitMs] of [
    [undefined, 5_000],
    [0, 15_000],
    [10_000, 5_000],
  ] as const) {
    assert.equal(admit(timeMs - limitMs + 1, keyAgeMs), keyAgeMs === undefined ? limitMs - 1 : 0);
    assert.throws(() => admit(timeMs - limitMs, keyAgeMs), refusal);
    assert.equal(admit(timeMs + 5_000, keyAgeMs), 0);
    assert.throws(() => admit(timeMs + 5_001, keyAgeMs), refusal);
  }
});

test('a date is judged as of the arrival of the head, and the transfer counts as a wait', () => {
  const { admit } = openDates();
  assert.equal(admit(timeMs - 64_999, undefined, 60_000), 64_999);
  assert.throws(() => admit(timeMs - 65_000, undefined, 60_000), { code: 'SESSION_EXPIRED' });
  assert.equal(
    admit(timeMs - 2_000, undefined, 6_000),
    6_000,
    'a date that is ahead hides nothing',
  );
  assert.equal(admit(undefined, undefined, 6_000), 0);
});

test('a transfer counts against a generated key only once that key may be due', () => {
  const { admit } = openDates();
  assert.equal(admit(timeMs - 14_000, 0, 14_000), 0);
  assert.equal(admit(timeMs - 14_000, 8_000, 14_000), 7_000);
});

test('requests without a date are refused only just after a long pause', async () => {
  const { admit, time, clock } = openDates();
  await time.run(100_000);
  assert.equal(admit(), 0, 'an idle node has not paused');
  clock.spend(15_000);
  assert.equal(admit(), 0, 'a short pause is harmless');
  clock.spend(15_001);
  assert.throws(admit, { code: 'SERVER_STARTING', mayHaveCommitted: false });
  clock.spend(wakingMs - 1);
  assert.throws(admit, { code: 'SERVER_STARTING' });
  clock.spend(1);
  assert.equal(admit(), 0);
  assert.throws(() => admit(undefined, undefined, 1), { code: 'SERVER_STARTING' }, 'a slow body');
});

/** A port whose node's time follows the monotonic clock, plus the corrections that a test makes. */
function openOnHost() {
  const clock = virtualClock({ wallMs: timeMs });
  const state = { correctionMs: 0, lacksQuorum: false };
  const node = {
    _timeMs: () => timeMs + clock.monotonicMs() + state.correctionMs,
    _lacksQuorum: () => state.lacksQuorum,
  };
  const closing = new AbortController().signal;
  const dates = new RequestDates({ node, clock, sessionMs: 20_000, closing });
  const admit = (sentMs?: number): number =>
    dates.admit({ sentMs, arrivedMs: clock.monotonicMs() }, undefined);
  return { clock, state, node, admit };
}

const woken = { code: 'SERVER_STARTING', mayHaveCommitted: false };

test('a long suspension of the host counts as a pause', () => {
  const { clock, admit } = openOnHost();
  clock.jumpWall(15_000);
  assert.equal(admit(), 0);
  clock.jumpWall(15_001);
  assert.throws(() => admit(), woken);
  clock.advance(wakingMs);
  assert.equal(admit(), 0);
});

test('the delay of a request includes a suspension that the time of the node still lacks', () => {
  const { clock, state, admit } = openOnHost();
  clock.jumpWall(3_000);
  assert.equal(admit(timeMs), 3_000);
  assert.equal(admit(clock.wallMs()), 0);
  clock.jumpWall(3_000);
  assert.throws(() => admit(timeMs), woken);
  state.correctionMs = 6_000;
  assert.throws(() => admit(timeMs), { code: 'SESSION_EXPIRED' });
  assert.equal(admit(clock.wallMs()), 0);
});

test('a jump of the wall clock is in doubt until the node has had time to ask its peers', () => {
  const { clock, state, node, admit } = openOnHost();
  const admitCurrent = (): number => admit(node._timeMs());
  for (const isolatedMs of [60_000, 0]) {
    clock.jumpWall(10_000);
    state.lacksQuorum = isolatedMs > 0;
    clock.advance(isolatedMs);
    assert.throws(admitCurrent, woken);
    state.lacksQuorum = false;
    clock.advance(wakingMs - 1);
    assert.throws(admitCurrent, woken);
    clock.advance(1);
    assert.equal(admitCurrent(), 0);
  }
  clock.jumpWall(10_000);
  clock.advance(10_000);
  assert.equal(admitCurrent(), 0, 'the doubt also ends without a request');
});

test('neither a wall clock nor a time that is set back raises a doubt', () => {
  const { clock, state, node, admit } = openOnHost();
  state.correctionMs = -300_000;
  assert.equal(admit(node._timeMs()), 0);
  clock.jumpWall(-300_000);
  assert.equal(admit(node._timeMs()), 0);
});

test('an answer has the time of the node only if the date was wrong', async () => {
  const { dates } = openDates();
  const headersFor = async (sentMs: number) =>
    (
      await dates.withCorrection({ 'kommander-sent-ms': `${sentMs}` }, () => ({
        status: 200,
        body: '',
      }))
    ).headers;
  assert.equal(await headersFor(timeMs - 1_000), undefined);
  assert.deepEqual(await headersFor(timeMs + 1_001), { 'kommander-time-ms': timeMs });
});

test('the date is a whole number, in a header or in a parameter of accept', () => {
  assert.equal(sentMsOf({ accept: '*/*; kommander-sent-ms=17, text/html' }), 17);
  assert.equal(sentMsOf({ accept: '*/*;q=0.8' }), undefined);
  assert.throws(() => sentMsOf({ 'kommander-sent-ms': 'now' }), { code: 'INVALID_ARGUMENT' });
});
