// Which wait gets a signal. The traces are made by hand;
// test/workflows/races.test.ts has whole functions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Listening } from '../../service/state.ts';
import { Records } from '../records.ts';
import type { RequestedTask, Task } from '../tasks.ts';
import { SignalWaits, yieldRoundsMax } from './signal-waits.ts';
import { type PendingResult, Tracer } from './tracer.ts';
import { newTrace } from './traces.ts';

/** What a function does, and what happens to it. Each outcome begins a round. */
class Scene {
  readonly tracer = Object.assign(new Tracer(), { round: 1 });
  readonly open = new Map<string, RequestedTask>();
  readonly waits = new SignalWaits(new Records(), this.open, this.tracer);

  ask(task: Task): RequestedTask {
    const pendingResult = { trace: newTrace('answer') } as PendingResult;
    const asked = { task, pendingResult, round: this.tracer.round, historyLength: 0 };
    this.open.set(task.name, asked);
    this.waits.noteAsked(asked);
    return asked;
  }

  /** A wait that nothing uses. Its signal is the first letter of its name. */
  wait(name: string, afterMs?: number): RequestedTask {
    const wait = { target: name.slice(0, 1), size: 0, ...(afterMs !== undefined && { afterMs }) };
    return this.ask({ name, kind: 'signal', wait });
  }

  /** A wait that the function has put into a race, which is over if `isLost`. */
  racing(name: string, isLost: boolean): RequestedTask {
    const asked = this.wait(name);
    const { trace } = asked.pendingResult;
    trace.lastRound = this.tracer.round;
    const by = isLost ? this.tracer.root : newTrace('contest');
    trace.uses.push({ kind: 'contest', by, isLost: () => isLost });
    return asked;
  }

  /** A wait that has lost a race, and has a callback. */
  loser(name: string): RequestedTask {
    const asked = this.racing(name, true);
    asked.pendingResult.trace.uses.push({ kind: 'then', by: newTrace('callback') });
    return asked;
  }

  end(asked: RequestedTask): void {
    this.tracer.round += 1;
    this.open.delete(asked.task.name);
    this.waits.noteOutcome(asked, { ...asked.task, state: 'done', size: 0 });
  }

  pass(kind: 'step' | 'sleep', count: number): void {
    for (let at = 0; at < count; at++) this.end(this.ask({ name: kind, kind }));
  }

  /** @param beside what the function has under way besides its signal waits */
  listening(beside?: 'step' | 'sleep'): Listening {
    if (beside !== undefined) this.ask({ name: 'beside', kind: beside });
    const listening = this.waits.receivingWaits(true);
    this.open.delete('beside');
    return listening;
  }
}

test('only the waits of earlier rounds stand in the way of a new one', () => {
  const scene = new Scene();
  const next = { name: 'a2', kind: 'signal', wait: { signals: ['b', 'a'], size: 0 } } as const;
  scene.loser('a1');
  assert.equal(scene.waits.checkNew(next), false);
  scene.pass('step', 1);
  assert.equal(scene.waits.checkNew(next), true);
});

test('a wait that has lost listens only if it has a callback, and no later wait has begun', () => {
  const scene = new Scene();
  scene.racing('a', true);
  scene.loser('b');
  assert.deepEqual(scene.listening(), { waits: ['b'] });
  scene.end(scene.wait('b2'));
  assert.deepEqual(scene.listening(), { waits: [] });
});

test('a wait that is wanted gets the signal before a later one that has lost', () => {
  const scene = new Scene();
  scene.racing('a1', false);
  scene.loser('a2');
  assert.deepEqual(scene.listening(), { waits: ['a1'] });
});

test('a later wait of a loop that has lost borrows a signal only while no step runs', () => {
  const scene = new Scene();
  scene.end(scene.wait('a1'));
  scene.loser('a2');
  assert.deepEqual(scene.listening('step'), { waits: [] });
  assert.deepEqual(scene.listening('sleep'), { waits: ['a2'], yielding: ['a2'] });
});

test('an unused wait lets older signals go first, unless it has a timeout', () => {
  const scene = new Scene();
  scene.wait('a');
  scene.wait('b', 1_000);
  assert.deepEqual(scene.listening(), { waits: ['a', 'b'], yielding: ['a'] });
});

test('a wait yields for a number of rounds after its last use, or after the last signal', () => {
  for (const isSignalLast of [false, true]) {
    const scene = new Scene();
    scene.pass('step', 5);
    scene.racing('a', false);
    if (isSignalLast) scene.end(scene.wait('b'));
    scene.pass('step', yieldRoundsMax - 1);
    assert.deepEqual(scene.listening('step'), { waits: ['a'], yielding: ['a'] });
    scene.pass('step', 1);
    assert.deepEqual(scene.listening('step'), { waits: ['a'] });
  }
});

test('an awaited wait yields to the work on another signal, unless it was awaited since', () => {
  const scene = new Scene();
  const { trace } = scene.wait('a').pendingResult;
  trace.uses.push({ kind: 'await', by: scene.tracer.root });
  trace.lastRound = scene.tracer.round;
  scene.end(scene.wait('b'));
  scene.ask({ name: 's', kind: 'step' });
  assert.deepEqual(scene.listening(), { waits: ['a'], yielding: ['a'] });
  trace.lastRound = scene.tracer.round;
  assert.deepEqual(scene.listening(), { waits: ['a'] });
});
