// The service of the workflows without a node or a worker: a test calls its commands, and writes
// what a worker would. After each command the invariants are checked. A test names a run by its
// workflow, and all ids are "1".

import assert from 'node:assert/strict';
import { kommanderProblem } from '../../src/workflows/problems.ts';
import { type Change, sizeOf } from '../../src/workflows/service/entries.ts';
import type { Save } from '../../src/workflows/service/inputs.ts';
import { workflowMachine } from '../../src/workflows/service/machine.ts';
import { runAt } from '../../src/workflows/service/shard-runs.ts';
import {
  type Run,
  type RunStatus,
  type Shard,
  type State,
  serviceName,
  serviceVersion,
  shardIn,
  shardOf,
} from '../../src/workflows/service/state.ts';
import { storableCopy } from '../../src/workflows/service/values.ts';
import { detailsOf, type RunDetails } from '../../src/workflows/service/views.ts';
import type { Saved, Taken } from '../../src/workflows/service/worker-commands.ts';
import { checkShard } from './workflow-invariants.ts';

interface Sent {
  readonly service: string;
  readonly command: string;
  readonly key: string;
  readonly input: unknown;
  readonly onReply?: string;
  readonly tag?: unknown;
}

interface Timer extends Pick<Sent, 'command' | 'key' | 'input'> {
  readonly dueMs: number;
}

type Handler = ((state: State, input: unknown, context: object) => unknown) & {
  readonly options: { key(input: unknown): string };
};

interface Versioned {
  readonly commands: Record<string, Handler>;
  readonly definition: { readonly version: number; readonly previous: Versioned };
}

const messageLengthMax = 65_536;
export const leaseMs = 2_000;

export class WorkflowService {
  readonly state: State = new Map();
  timeMs = 1_000_000;
  /** Such as `ready a`. */
  readonly events: string[] = [];
  readonly endings: unknown[] = [];
  /** The messages to other services that have no reply yet. */
  readonly calls: Sent[] = [];
  /** Its messages to itself. They arrive at once, unless `isDelayed`. */
  readonly underWay: Sent[] = [];
  isDelayed = false;
  readonly timers = new Map<string, Timer>();
  #handlers: Record<string, Handler> = {};
  #idCount = 0;

  constructor({ version = serviceVersion } = {}) {
    this.switchTo(version);
  }

  /** The versions from 2 on need no migration. */
  switchTo(version: number): void {
    let machine = workflowMachine as unknown as Versioned;
    while (machine.definition.version > version) machine = machine.definition.previous;
    this.#handlers = machine.commands;
  }

  /** Runs a command about a run. @returns its result, or the code and the details of its refusal */
  command(command: string, workflow: string, more: object = {}): unknown {
    return this.send(command, { workflow, id: '1', ...more });
  }

  /** As `command`, with the whole input. */
  send(command: string, input: unknown, context: object = {}): unknown {
    const key = this.#handlers[command]?.options.key(input) ?? '';
    const result = this.#apply({ command, key, input }, context);
    if (!this.isDelayed) this.deliver();
    return result;
  }

  deliver(): void {
    for (let sent = this.underWay.shift(); sent !== undefined; sent = this.underWay.shift())
      this.#apply(sent, {});
  }

  /** Answers the oldest call, with `{ result }` or `{ refusal }`. */
  reply(outcome: object = { result: 'answer' }): void {
    const { onReply = '', tag } = this.calls.shift() ?? assert.fail('no call is open');
    this.send(onReply, tag, outcome);
  }

  advance(durationMs: number): void {
    const endMs = this.timeMs + durationMs;
    for (;;) {
      const [first] = [...this.timers].sort(([, one], [, other]) => one.dueMs - other.dueMs);
      if (first === undefined || first[1].dueMs > endMs) break;
      this.timers.delete(first[0]);
      this.timeMs = Math.max(this.timeMs, first[1].dueMs);
      this.send(first[1].command, first[1].input);
    }
    this.timeMs = endMs;
  }

  take(workflow: string, more: object = {}): Taken {
    const shard = shardOf(`${workflow}/1`);
    return this.send('take', { shard, workflows: [workflow], count: 1, leaseMs, ...more }) as Taken;
  }

  /** Writes as the run's worker. It starts and takes the run first, if need be. */
  save(
    workflow: string,
    status: RunStatus,
    changes: readonly Change[] = [],
    more: Partial<Save> = {},
  ): Saved | undefined {
    const run = `${workflow}/1`;
    if (!this.has(workflow)) this.command('start', workflow);
    const token = this.tokenOf(workflow) ?? this.take(workflow).claims[0]?.token;
    assert.ok(token !== undefined, `${workflow} is ${this.run(workflow).status}, and not ready`);
    return this.send('save', { run, token, status, changes, ...more }) as Saved | undefined;
  }

  tokenOf(workflow: string): number | undefined {
    return this.shardOf(workflow).leases.get(`${workflow}/1`)?.token;
  }

  shardOf(workflow: string): Shard {
    return shardIn(this.state, shardOf(`${workflow}/1`));
  }

  has(workflow: string): boolean {
    return this.shardOf(workflow).runs.has(`${workflow}/1`);
  }

  run(workflow: string): Run {
    return runAt(this.shardOf(workflow), `${workflow}/1`) ?? assert.fail(`${workflow} is not kept`);
  }

  inspect(workflow: string): RunDetails {
    return detailsOf(this.run(workflow), this.shardOf(workflow));
  }

  /** Its status and history without the notes `reached`: `failed: a done, lost b, failure`. */
  story(workflow: string): string {
    const { status, history } = this.run(workflow);
    const entries = history
      .filter(({ kind }) => kind !== 'reached')
      .map(({ name, kind, state, target }) =>
        name === '' ? `${kind} ${target ?? ''}`.trim() : `${name} ${state}`,
      );
    return `${status}: ${entries.join(', ')}`.trim();
  }

  /** What it has left, such as `a not-undone`. */
  remaining(workflow: string): string[] {
    return this.inspect(workflow).remaining.map(({ name = '?', reason }) => `${name} ${reason}`);
  }

  #apply({ command, key, input }: Omit<Timer, 'dueMs'>, more: object): unknown {
    const handler = this.#handlers[command] ?? assert.fail(`there is no command ${command}`);
    assert.equal(handler.options.key(input), key, 'a message goes to the key of its input');
    try {
      return handler(this.state, input, { ...this.#contextOf(key), ...more });
    } catch (thrown) {
      if (Array.isArray(thrown)) return thrown.join(': ');
      throw thrown;
    } finally {
      const shard = shardIn(this.state, key);
      checkShard(shard);
      for (const each of shard.runs.keys()) checkSize(runAt(shard, each) as Run);
    }
  }

  #contextOf(key: string): object {
    return {
      key,
      timeMs: this.timeMs,
      random: () => 0.5,
      newId: () => `id-${String(++this.#idCount).padStart(4, '0')}`,
      refuse(...refusal: unknown[]): never {
        throw refusal as unknown as Error;
      },
      emit: (name: string, data: unknown) =>
        name === 'ended' ? this.endings.push(data) : this.events.push(`${name} ${String(data)}`),
      setTimer: (id: string, when: Record<string, number>, command: string, input: unknown) => {
        const dueMs = when.atMs ?? this.timeMs + (when.afterMs ?? assert.fail('it has no time'));
        this.timers.set(`${key} ${id}`, { key, dueMs, command, input });
      },
      cancelTimer: (id: string) => this.timers.delete(`${key} ${id}`),
      send: (address: Omit<Sent, 'input'>, input: unknown, options: object = {}) => {
        if (JSON.stringify([input]).length > messageLengthMax) throw new Error('it is too long');
        const queue = address.service === serviceName ? this.underWay : this.calls;
        queue.push({ ...address, input: structuredClone(input), ...options });
      },
    };
  }
}

/** A run counts the bytes of its parts, and a few for each end that had no result. */
function checkSize(run: Run): void {
  const { history, arrived = [], signals = [], signalKeys = [], progress, continuation } = run;
  const parts = [
    ...[sizeOf(run.key, run.inputSize), continuation?.inputSize ?? 0, progress?.size ?? 0],
    ...[...history, ...arrived, ...signals].map(({ size }) => size),
    ...Array.from(signalKeys, ({ length }) => length),
    run.status === 'completed' ? storableCopy('the result', run.result).size : 0,
  ];
  const restBytes = parts.reduce((rest, size) => rest - size, run.size);
  const endCount = restBytes / storableCopy('the result', undefined).size;
  assert.ok([0, 1, 2, 3, 4, 5].includes(endCount), `${run.key} counts ${restBytes} bytes too many`);
}

/** Names of workflows whose runs are in one shard, from `w0` on. */
export function neighbours(count: number): string[] {
  const names: string[] = [];
  for (let at = 0; names.length < count; at++)
    if (shardOf(`w${at}/1`) === shardOf('w0/1')) names.push(`w${at}`);
  return names;
}

export const undoable = { hasUndo: true } as const;
const thrown = { error: { name: 'Error', message: 'no' } } as const;
export const timedOut = { error: kommanderProblem('WAIT_TIMEOUT', 'too slow') } as const;

function changeOf(kind: Change['kind'], state: Change['state'], usual: Partial<Change> = {}) {
  return (name: string, more: Partial<Change> = {}): Change => ({
    ...{ name, kind, state, size: sizeOf(name, 24) },
    ...usual,
    ...more,
  });
}

export const done = changeOf('step', 'done');
export const failed = changeOf('step', 'failed', thrown);
/** A failed attempt, which is repeated after a second. */
export const retrying = changeOf('step', 'waiting', { ...thrown, afterMs: 1_000 });
export const sleep = changeOf('sleep', 'waiting', { afterMs: 1_000 });
export const call = changeOf('call', 'waiting', { target: 'bank', command: 'pay', key: 'ann' });

/** The wait for the run of the workflow with that name. */
export function child(name: string, more: Partial<Change> = {}): Change {
  return changeOf('child', 'waiting', { target: name.replace('undo:', ''), key: '1' })(name, more);
}

/** The name of the signal is the first letter of that of the wait. */
export function waitFor(name: string, more: Partial<Change> = {}): Change {
  return changeOf('signal', 'waiting', { target: name.slice(0, 1) })(name, more);
}

export function place(target: string, limit: number): Change {
  return changeOf('place', 'waiting')('place', { target, value: limit });
}

/** @param sequels what the function has done since the step failed; release 0.4.0 has none */
export function failure(target?: string, sequels?: readonly string[]): Change {
  return changeOf('failure', 'failed', thrown)('', { target, value: sequels });
}

export function lost(target: string, more: Partial<Change> = {}): Change {
  return changeOf('lost', 'done')('', { target, ...more });
}
