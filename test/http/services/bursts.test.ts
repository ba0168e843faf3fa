// Many live queries that begin at once must leave the event loop to the node's other work.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { pacedTurns } from '../../../src/base/sleep.ts';
import { sourcesPerTurnMax } from '../../../src/http/services/stream-limits.ts';
import { defineMachine, query, unchecked } from '../../../src/index.ts';
import { openPorts } from './support.ts';

test('a node opens a burst of live queries over many turns (slow)', async (t) => {
  let [inTurnCount, mostCount] = [0, 0];
  const opened = new Set<unknown>();
  const echo = defineMachine({
    initial: () => ({}),
    commands: {},
    queries: { same: query({ input: unchecked<number>(), public: true }, (_, input) => input) },
    authorize({ input }) {
      // It is asked again before each answer; only its first call is the opening.
      if (opened.has(input)) return true;
      opened.add(input);
      mostCount = Math.max(mostCount, ++inTurnCount);
      if (inTurnCount === 1) setImmediate(() => (inTurnCount = 0));
      return true;
    },
  });
  const ports = await openPorts({ machines: { echo } });
  t.after(() => ports.close());
  const { same } = ports.client().service<typeof echo>('echo');
  const ending = new AbortController();
  const { signal } = ending;
  const lives = Array.from({ length: 5 * sourcesPerTurnMax }, (_, at) => same.live(at, { signal }));
  const answers = await Promise.all(lives.map(async (live) => (await live.next()).value));
  assert.deepEqual(answers, [...lives.keys()]);
  // The count may be reset after the next portion.
  assert.ok(mostCount <= 2 * sourcesPerTurnMax, `${mostCount} in one turn`);
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  const ends = lives.map((live) => assert.rejects(live.next(), { code: 'ABORTED' }));
  ending.abort();
  await Promise.all(ends);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('paced turns let callers go on in portions, and a late one waits for a new turn', async () => {
  let turn = 0;
  const defer = (go: () => void): void =>
    void setImmediate(() => {
      turn += 1;
      go();
    });
  const pace = pacedTurns({ defer }, 2);
  const turnOf = () => pace().then(() => turn);
  assert.deepEqual(await Promise.all([turnOf(), turnOf(), turnOf()]), [1, 1, 2]);
  assert.equal(await turnOf(), 3);
});
