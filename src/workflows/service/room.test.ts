// Runs keep within the room that the leader tells: unsettled ones shrink, and new ones wait.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  child,
  done,
  failed,
  failure,
  leaseMs,
  neighbours,
  sleep,
  undoable,
  WorkflowService,
  waitFor,
} from '../../../test/support/workflow-service.ts';
import { type Change, sizeOf } from './entries.ts';
import { healthOf } from './health.ts';
import { overtakingLimits } from './held-runs.ts';
import { planRoom, roomFactsOf } from './room-step.ts';
import type { Started } from './run-commands.ts';
import { shrunkObstacle } from './shrinking.ts';
import { limits, type Room, type RunStatus, shardKeys, shardOf } from './state.ts';
import { backlogsOf, countsOf, listOf } from './views.ts';
import type { Taken } from './worker-commands.ts';

const room = { runBytes: 25_000, unsettledBytes: 25_000 };
const tight = { ...room, unsettledBytes: 1 };
const text = 'x'.repeat(10_000);

function large(name: string, more: Partial<Change> = {}): Change {
  return done(name, { value: text, size: sizeOf(name, text.length), ...more });
}

function hasWork({ state, timeMs }: WorkflowService, laterMs = 0): boolean {
  return (roomFactsOf(state, timeMs)?.workAtMs ?? Infinity) <= timeMs + laterMs;
}

/** The leader's step. */
function tell(flows: WorkflowService, told: Room = room): void {
  for (const task of planRoom(flows.state, told, flows.timeMs)) flows.send('makeRoom', task);
}

function failToUndo(flows: WorkflowService, name: string, book = done('book', undoable)): void {
  flows.save(name, 'failed', [book, large('fetch'), failure(), failed('undo:book')]);
  flows.advance(1);
}

function summariesIn({ state, timeMs }: WorkflowService): string {
  return (healthOf(state, { timeMs })?.findings ?? []).map(({ summary }) => summary).join();
}

test('the oldest unsettled runs shrink beyond their room, and the others can be retried', () => {
  const flows = new WorkflowService();
  const names = ['a', 'b', 'c', 'd'];
  for (const name of names) {
    failToUndo(flows, name, done('book', { ...undoable, value: 7 }));
    tell(flows);
  }
  assert.deepEqual(
    names.filter((name) => flows.run(name).isShrunk),
    ['a', 'b'],
  );
  assert.equal(hasWork(flows), false);
  assert.deepEqual(flows.remaining('a'), flows.remaining('d'));
  const results = flows.inspect('a').steps.map(({ result }) => result);
  assert.deepEqual(results, [7, '(dropped to make room)', undefined]);
  assert.deepEqual(backlogsOf(flows.state), []);
  for (const force of [false, true])
    assert.equal(flows.command('retry', 'a', { force }), `RETRY_UNSAFE: ${shrunkObstacle}`);
  assert.deepEqual([flows.command('retry', 'c'), flows.command('remove', 'a')], [true, true]);
});

test('a run keeps the result that its undo needs, and stays whole if it has little else', () => {
  const flows = new WorkflowService();
  failToUndo(flows, 'a', large('book', undoable));
  flows.save('b', 'failed', [large('book', undoable), failure(), failed('undo:book')]);
  tell(flows, tight);
  tell(flows, tight);
  assert.deepEqual([flows.run('a').isShrunk, flows.inspect('a').steps[0]?.result], [true, text]);
  assert.equal(flows.command('retry', 'b'), true);
});

test('a run that was cancelled with force loses its input and signals, but not its id', () => {
  const flows = new WorkflowService();
  flows.command('start', 'a', { input: text });
  flows.save('a', 'waiting', [done('book', undoable)], { progress: { value: text } });
  flows.command('signal', 'a', { name: 'unread', data: text });
  flows.command('cancel', 'a', { force: true });
  tell(flows, tight);
  tell(flows, tight);
  assert.ok(flows.run('a').size < 1_000);
  assert.deepEqual(flows.remaining('a'), ['book not-undone']);
  const again = flows.command('start', 'a', { input: text }) as Started;
  assert.equal(again.ending?.status, 'cancelled');
  assert.equal(flows.command('start', 'a', { input: `${text}y` }), 'OTHER_INPUT');
});

test('the id of a shrunk run still knows its input after the run is dropped', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1 });
  const flows = new WorkflowService();
  const [first = '', second = ''] = neighbours(2);
  flows.command('start', first, { input: text });
  flows.save(first, 'waiting', [done('book', undoable)]);
  flows.command('cancel', first, { force: true });
  tell(flows, tight);
  tell(flows, tight);
  const change = done('undo:book');
  flows.send('late', { run: `${first}/1`, uid: flows.run(first).uid, repeat: 0, change });
  assert.deepEqual(flows.remaining(first), []);
  flows.command('start', second);
  flows.command('cancel', second);
  assert.equal(flows.command('start', first, { input: `${text}y` }), 'OTHER_INPUT');
  assert.equal(typeof flows.command('start', first, { input: text }), 'object');
  assert.equal(listOf(flows.state, {}).length, 1);
});

test('a wait that is still open keeps its value, and stays an entry of the history', () => {
  const flows = new WorkflowService();
  flows.isDelayed = true;
  const open = child('kid', { value: text, size: sizeOf('kid', text.length) });
  flows.save('a', 'waiting', [done('book', undoable), large('fetch'), open]);
  flows.command('cancel', 'a', { force: true });
  tell(flows, tight);
  const { isShrunk, waits: [wait] = [], history } = flows.run('a');
  assert.deepEqual([isShrunk, history.find(({ name }) => name === 'kid') === wait], [true, true]);
});

test('a late result does not reopen a shrunk run, but remains of it', () => {
  const flows = new WorkflowService();
  failToUndo(flows, 'a');
  tell(flows, tight);
  const change = done('slow', undoable);
  flows.send('late', { run: 'a/1', uid: flows.run('a').uid, repeat: 0, change });
  assert.deepEqual(
    [flows.run('a').status, flows.remaining('a').at(-1)],
    ['failed', 'slow not-undone'],
  );
});

for (const name of ['kid', 'undo:kid'])
  test(`a parent's wait "${name}" fails with the reason if the child has shrunk`, () => {
    const flows = new WorkflowService();
    failToUndo(flows, 'kid');
    tell(flows, tight);
    flows.save('parent', 'waiting', [child(name)]);
    assert.match(flows.inspect('parent').steps[0]?.error ?? '', /were dropped to make room/);
    assert.equal(flows.run('kid').status, 'failed');
  });

test('runs that cannot shrink refuse the new runs of their workflow until they are removed', () => {
  const flows = new WorkflowService();
  failToUndo(flows, 'a', large('book', undoable));
  const small = { runBytes: 12_000, unsettledBytes: 5_000 };
  tell(flows, small);
  const next = { workflow: 'a', id: '2' };
  assert.equal(flows.send('start', next), 'TOO_MANY_UNSETTLED');
  assert.match(summariesIn(flows), /"a" has runs that are unsettled .* new runs are refused/);
  assert.equal(typeof flows.command('start', 'other'), 'object');
  // A message has no caller who could try again, so its run waits.
  flows.send('start', next, { _isMessage: true });
  assert.deepEqual(takeAll(flows), []);
  flows.advance(overtakingLimits.pauseMsMax);
  tell(flows, small);
  assert.deepEqual(takeAll(flows), []);
  flows.command('remove', 'a');
  assert.deepEqual([takeAll(flows), typeof flows.command('start', 'a')], [['a/2'], 'object']);
});

test('the unsettled runs of version 6 shrink after the switch, a batch at a time', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1, shrunkCountMax: 2 });
  const flows = new WorkflowService({ version: 6 });
  const names = neighbours(3);
  for (const name of names) failToUndo(flows, name);
  flows.switchTo(7);
  const counts = [1, 2].map(() => {
    assert.equal(hasWork(flows), true);
    tell(flows, tight);
    return names.filter((name) => flows.run(name).isShrunk).length;
  });
  assert.deepEqual(counts, [2, 3]);
});

test('version 7 drops no unsettled run', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1, unsettledCountMax: 1, unsettledSizeMax: 1 });
  const flows = new WorkflowService();
  for (const name of neighbours(5)) failToUndo(flows, name);
  tell(flows, tight);
  assert.equal(listOf(flows.state, { unsettled: true }).length, 5);
});

/** Starts runs of the workflow `a`, with ids from 0 on. */
function withBacklog(count: number, version = 7): WorkflowService {
  const flows = new WorkflowService({ version });
  for (let id = 0; id < count; id++) flows.send('start', { workflow: 'a', id: `${id}` });
  if (version === 7) tell(flows);
  return flows;
}

/** Takes one run after the other, and writes for it. @returns their keys */
function takeAll(
  flows: WorkflowService,
  status: RunStatus = 'waiting',
  changes: readonly Change[] = [large('fetch'), waitFor('go')],
): string[] {
  const keys: string[] = [];
  for (const shard of shardKeys)
    for (let hasMore = flows.state.has(shard); hasMore;) {
      const taken = flows.send('take', { shard, workflows: ['a'], count: 1, leaseMs }) as Taken;
      hasMore = taken.hasMore;
      for (const { run, token } of taken.claims) {
        keys.push(run);
        flows.send('save', { run, token, status, changes });
      }
    }
  return keys;
}

function cancel(flows: WorkflowService, key = ''): void {
  flows.send('cancel', { workflow: 'a', id: key.slice(2) });
}

test('runs that have not begun wait for room, and are announced when there is some', () => {
  assert.equal(takeAll(withBacklog(10, 6)).length, 10);
  const flows = withBacklog(10);
  const begun = takeAll(flows);
  assert.deepEqual([begun.length, countsOf(flows.state)[0]?.ready], [3, 7]);
  assert.ok(backlogsOf(flows.state).some(([, ready]) => ready.includes('a')));
  const started = flows.send('start', { workflow: 'a', id: 'new', leaseMs }) as Started;
  assert.equal(started.token, undefined);
  flows.save('other', 'waiting', [done('s', { size: 1_500 })]);
  const other = flows.send('start', { workflow: 'other', id: '2', leaseMs }) as Started;
  assert.ok(other.token !== undefined, 'a workflow that takes little of the room goes on');
  for (const key of begun) cancel(flows, key);
  flows.advance(limits.keptMsMin);
  flows.events.length = 0;
  tell(flows);
  assert.ok(flows.events.includes('ready a'));
  assert.equal(takeAll(flows).length, 3);
});

test('a run that has begun passes the held ones, but not one that has only slept', () => {
  const flows = withBacklog(10);
  takeAll(flows, 'waiting', [sleep('first')]);
  flows.advance(1_000);
  const begun = takeAll(flows, 'waiting', [large('fetch'), sleep('second')]);
  flows.advance(1_000);
  assert.deepEqual([begun.length, takeAll(flows, 'waiting', [waitFor('go')])], [3, begun]);
});

test('runs that have just ended take room too, and small runs take none', () => {
  const flows = withBacklog(60);
  assert.equal(takeAll(flows, 'completed', [large('fetch')]).length, 4);
  flows.advance(limits.keptMsMin);
  assert.equal(takeAll(flows, 'waiting', [done('s', { size: 800 })]).length, 56);
});

test('a run with a worker is expected to grow as the last one has', () => {
  const flows = withBacklog(0);
  flows.save('a', 'waiting', [large('fetch')]);
  tell(flows);
  const tokens = ['x', 'y', 'z'].map(
    (id) => (flows.send('start', { workflow: 'a', id, leaseMs }) as Started).token !== undefined,
  );
  assert.deepEqual(tokens, [true, true, false]);
});

test('children have room of their own beside the parents that fill it', () => {
  const flows = new WorkflowService();
  const children = ['0', '1', '2'].map((key) => child(`a${key}`, { target: 'a', key }));
  flows.save('parent', 'waiting', [large('p'), large('q'), large('r'), ...children]);
  tell(flows);
  assert.equal(takeAll(flows).length, 1);
});

test('the children of a workflow may take a third of the room beside what fills it', () => {
  const flows = new WorkflowService();
  const children = '012345'.split('').map((key) => child(`a${key}`, { target: 'a', key }));
  flows.save('parent', 'waiting', [large('p'), large('q'), large('r'), ...children]);
  tell(flows);
  assert.equal(takeAll(flows, 'waiting', [done('s', { size: 3_000 })]).length, 3);
});

test('children with a worker are not expected to grow as their parent has', () => {
  const flows = withBacklog(1);
  const children = 'uvwxyz'.split('').map((key) => child(`a${key}`, { target: 'a', key }));
  const take = (shard: string) =>
    (flows.send('take', { shard, workflows: ['a'], count: 9, leaseMs }) as Taken).claims;
  const takeReady = () => backlogsOf(flows.state).flatMap(([shard]) => take(shard));
  for (const { run, token } of takeReady())
    flows.send('save', { run, token, status: 'waiting', changes: [large('p'), ...children] });
  assert.equal(takeReady().length, 6);
  flows.send('start', { workflow: 'a', id: 'next' });
  assert.equal(takeReady().length, 1);
});

test('the children of each depth have some room, even in the workflow of their parents', (t) => {
  lowerLimits(t, limits, { depthMax: 3 });
  const flows = withBacklog(1);
  const counts = [1, 2, 3, 4, 5].map((depth) => {
    const next = child('next', { target: 'a', key: `depth ${depth}` });
    const [shard = ''] = backlogsOf(flows.state).find(([, ready]) => ready.length > 0) ?? [];
    const { claims } = flows.send('take', { shard, workflows: ['a'], count: 1, leaseMs }) as Taken;
    const changes = [done('s', { size: room.runBytes }), next];
    for (const { run, token } of claims)
      flows.send('save', { run, token, status: 'waiting', changes });
    return claims.length;
  });
  assert.deepEqual(counts, [1, 1, 1, 1, 0]);
});

test('the leader appends a step for held runs only when it can offer one', () => {
  const flows = withBacklog(20);
  const begun = takeAll(flows);
  const { pauseMsMin } = overtakingLimits;
  assert.deepEqual([hasWork(flows, pauseMsMin - 1), hasWork(flows, pauseMsMin)], [false, true]);
  for (const key of begun) cancel(flows, key);
  assert.equal(hasWork(flows), true);
  tell(flows);
  assert.equal(hasWork(flows, 10 * pauseMsMin), false, 'it announces them once');
  takeAll(flows, 'completed', [large('fetch')]);
  assert.deepEqual([hasWork(flows), hasWork(flows, limits.keptMsMin)], [false, true]);
});

test('if no run ends, the newest begins without room, and further ones ever more rarely', (t) => {
  lowerLimits(t, overtakingLimits, { pauseMsMax: 120_000 });
  const flows = withBacklog(20);
  const begun = takeAll(flows);
  const minutes = Array.from({ length: 8 }, () => {
    tell(flows);
    const keys = takeAll(flows);
    flows.advance(overtakingLimits.pauseMsMin);
    return keys;
  });
  assert.deepEqual(
    minutes.map(({ length }) => length),
    [0, 1, 1, 0, 1, 0, 1, 0],
  );
  const held = Array.from({ length: 20 }, (_, id) => `a/${id}`).filter((it) => !begun.includes(it));
  assert.deepEqual(minutes.flat(), held.reverse().slice(0, 4));
  assert.match(summariesIn(flows), /"a" has runs that cannot begin/);
  // The end of such a run lets the next follow at once.
  for (let count = 0; count < 3; count++) {
    tell(flows);
    assert.equal(takeAll(flows, 'completed', []).length, 1);
  }
});

test('one command holds back only a batch of runs', (t) => {
  const flows = withBacklog(100);
  takeAll(flows, 'waiting', [sleep('first')]);
  flows.send('start', { workflow: 'a', id: 'large' });
  takeAll(flows, 'waiting', [done('s', { size: room.runBytes })]);
  flows.advance(1_000);
  lowerLimits(t, limits, { batchCountMax: 1 });
  const request = { shard: shardOf('a/0'), workflows: ['a'], count: 1, leaseMs };
  assert.deepEqual(flows.send('take', request), { claims: [], hasMore: true });
  assert.deepEqual(takeAll(flows), []);
});
