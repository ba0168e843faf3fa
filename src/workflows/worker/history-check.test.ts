// Which effects may be compensations, which a function has left unused, and which it would now send
// otherwise.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fail, PlannedRun, pay, withUndo } from '../../../test/support/planned-run.ts';
import {
  call,
  child,
  done,
  failed,
  lost,
  sleep,
  timedOut,
} from '../../../test/support/workflow-service.ts';
import { defineWorkflow, type Flow } from '../definition.ts';
import { changedInputOf, sequelsOf, unusedEffectsOf } from './history-check.ts';
import type { Invocation } from './invocation.ts';
import type { HistoryEntry } from './records.ts';

const other = defineWorkflow('c', async () => {});
const nothing = (): void => {};

async function replayOf(
  body: (flow: Flow) => Promise<unknown>,
  ...history: HistoryEntry[]
): Promise<Invocation> {
  return (await new PlannedRun(body).hear(...history)).replay.invocation;
}

/** The function catches the failure of "s", does this, and throws the failure again. */
async function sequelsIn(
  handle: (flow: Flow) => unknown,
  ...history: HistoryEntry[]
): Promise<string[]> {
  const body = async (flow: Flow): Promise<void> => {
    await flow.step('before', nothing);
    await flow.step('s', fail).catch(async (error: unknown) => {
      await Promise.allSettled([handle(flow)]);
      throw error;
    });
  };
  return sequelsOf(await replayOf(body, done('before'), failed('s'), ...history));
}

test('what follows a failure counts if it may have taken effect, and has no undo', async () => {
  const step = (flow: Flow) => flow.step('refund', nothing);
  assert.deepEqual(await sequelsIn(step, done('refund')), ['refund']);
  assert.deepEqual(await sequelsIn(step, failed('refund', timedOut)), ['refund']);
  assert.deepEqual(await sequelsIn(step, failed('refund')), []);
  const undoable = (flow: Flow) => flow.step('refund', nothing, withUndo);
  assert.deepEqual(await sequelsIn(undoable, done('refund')), []);
  const ofChild = (left: HistoryEntry['left']) =>
    sequelsIn((flow) => flow.child('c', other, undefined), child('c', { state: 'failed', left }));
  assert.deepEqual([await ofChild('no-undo'), await ofChild('nothing')], [['c'], []]);
});

test('a step without an outcome counts if it has begun here, or was lost elsewhere', async () => {
  const racing = (flow: Flow) => Promise.race([flow.step('refund', nothing), flow.sleep('z', 1)]);
  const slept = sleep('z', { state: 'done' });
  assert.deepEqual(await sequelsIn(racing, slept), []);
  assert.deepEqual(await sequelsIn(racing, lost('refund'), slept), ['refund']);
});

test('at most ten effects are named', async () => {
  const names = Array.from({ length: 11 }, (_, at) => `s${at}`);
  const all = (flow: Flow) => Promise.all(names.map((name) => flow.step(name, nothing)));
  assert.deepEqual(await sequelsIn(all, ...names.map((name) => done(name))), names.slice(0, 10));
});

test('if the function decides to fail, all counts that followed a step with an undo', async () => {
  const sequelsBefore = async (end: (flow: Flow) => unknown): Promise<string[]> => {
    const body = async (flow: Flow): Promise<void> => {
      for (const name of 'abCdEf') await flow.step(name, nothing, name < 'a' ? withUndo : {});
      await end(flow);
    };
    return sequelsOf(await replayOf(body, ...Array.from('abCdEf').map((name) => done(name))));
  };
  assert.deepEqual(await sequelsBefore(fail), ['d', 'f']);
  assert.deepEqual(await sequelsBefore(() => BigInt(undefined as never)), [], 'a bug');
  assert.deepEqual(
    await sequelsBefore((flow) => [flow.step('', nothing), fail()]),
    [],
    'a mistake',
  );
  assert.deepEqual(await sequelsBefore(nothing), []);
});

test('an effect is unused if it has lost a race, or the function went another way', async () => {
  const body = async (flow: Flow): Promise<void> => {
    await Promise.race([flow.step('won', nothing), flow.step('lost', nothing)]);
    await flow.step('last', nothing);
  };
  const unasked = [
    done('skipped'),
    done('removed'),
    failed('f'),
    done('undo:x'),
    sleep('z', { state: 'done' }),
  ];
  const optional = unasked.map((entry) => ({ ...entry, isOptional: true }));
  const replay = await replayOf(body, done('won'), done('lost'), ...optional, done('last'));
  assert.deepEqual(unusedEffectsOf(replay, ['removed']), ['lost', 'skipped']);
});

test('a call that the code would now send otherwise is named, unless a retry explains it', async () => {
  const body = (flow: Flow) =>
    Promise.all([
      flow.step('s', nothing),
      flow.call('unsent', pay, 1),
      flow.call('pay', pay, 5),
      flow.child('c', other, undefined),
    ]);
  const changeIn = async (...history: HistoryEntry[]): Promise<string | undefined> =>
    /"\w+" has run with another \w+/.exec(
      changedInputOf(await replayOf(body, ...history)) ?? '',
    )?.[0];
  const answered = call('pay', { state: 'done', value: 'its result' });
  assert.equal(
    await changeIn(done('s', { state: 'waiting' }), call('pay', { value: 5 }), answered),
    undefined,
  );
  assert.equal(await changeIn(call('pay', { value: 6 })), '"pay" has run with another input');
  assert.equal(await changeIn({ ...call('pay', { value: 6 }), isOptional: true }), undefined);
  const lent = call('pay', { value: 5, command: 'lend' });
  assert.equal(await changeIn(lent), '"pay" has run with another command');
  assert.equal(await changeIn(child('c', { target: 'd' })), '"c" has run with another workflow');
});
