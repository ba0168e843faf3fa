// Refusals are logged at a limited rate.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KommanderError } from '../../base/errors.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { RefusalLog } from './refusal-log.ts';

const wrongCluster = new KommanderError('another cluster', { code: 'WRONG_CLUSTER' });
const wrongNode = new KommanderError('another node', { code: 'WRONG_NODE' });

function openLog() {
  const clock = virtualClock();
  const events: ObservedEvent[] = [];
  const log = new RefusalLog(clock, (event) => events.push(event));
  return { clock, events, log };
}

test('refusals of one kind are reported once a minute, with their number', () => {
  const { clock, events, log } = openLog();
  for (let port = 1; port <= 1_000; port++) {
    const caller = {
      direction: 'inbound',
      peer: `b${port}`,
      endpoint: `10.0.0.9:${port}`,
    } as const;
    log.report(caller, wrongCluster);
  }
  assert.equal(events.length, 1);
  clock.advance(60_000);
  log.report({ direction: 'inbound', peer: 'b', endpoint: '10.0.0.9:7' }, wrongCluster);
  assert.deepEqual(
    events.map(({ fields }) => fields.unreportedCount),
    [0, 999],
  );
});

test('refusals with another reason, direction or address are reported at once', () => {
  const { events, log } = openLog();
  const refused = { peer: 'b', endpoint: '10.0.0.9:7' };
  log.report({ direction: 'inbound', ...refused }, wrongCluster);
  log.report({ direction: 'inbound', ...refused }, wrongNode);
  log.report({ direction: 'outbound', ...refused }, wrongNode);
  log.report({ direction: 'outbound', peer: 'c', endpoint: '10.0.0.9:7' }, wrongNode);
  log.report({ direction: 'inbound', peer: 'b', endpoint: '10.0.0.8:7' }, wrongNode);
  assert.equal(events.length, 5);
});

test('when there are too many kinds to remember, the oldest is forgotten', () => {
  const { events, log } = openLog();
  const from = (host: number): void =>
    log.report({ direction: 'inbound', peer: 'b', endpoint: `10.0.${host}.1:7` }, wrongNode);
  for (let host = 0; host <= 256; host++) from(host);
  assert.equal(events.length, 257);
  from(256);
  from(1);
  assert.equal(events.length, 257);
  from(0);
  assert.equal(events.length, 258, 'it was forgotten');
});

test('other events that callers cause are reported once a minute, too', () => {
  const { clock, log } = openLog();
  const told: number[] = [];
  for (let round = 0; round < 100; round++) log.reportOnce('x', (count) => told.push(count));
  log.reportOnce('y', (count) => told.push(count));
  clock.advance(60_000);
  log.reportOnce('x', (count) => told.push(count));
  assert.deepEqual(told, [0, 0, 99]);
});
