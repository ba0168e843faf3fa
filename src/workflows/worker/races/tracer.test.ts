// What the tracer knows of a function between its rounds. test/workflows/races.test.ts has races.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type PendingResult, Tracer } from './tracer.ts';

test('a function counts as settled when it has returned, and not after each await', async () => {
  const tracer = new Tracer();
  const answers: PendingResult[] = [];
  const body = async (): Promise<void> => {
    for (let count = 0; count < 2; count++) {
      const answer = tracer.newPendingResult();
      answers.push(answer);
      await answer.promise;
    }
  };
  assert.equal(tracer.isInRound, false);
  await tracer.runRound(() => void tracer.enter(body));
  const maker = answers[0]?.trace.maker;
  assert.equal(maker?.kind, 'function');
  await tracer.runRound(() => answers[0]?.fulfil(1));
  assert.deepEqual([answers.length, maker.isSettled], [2, false]);
  await tracer.runRound(() => answers[1]?.fulfil(2));
  assert.equal(maker.isSettled, true);
});
