// Runs the commands of the service on one copy of its state, without a log. It stands for a cluster
// that keeps its promises and no more: calls are late, fail or lose their answers, timers are late,
// subscriptions break, and messages keep their order only between two keys.

import { must } from '../../../../src/base/assert.ts';
import { KommanderError } from '../../../../src/index.ts';
import type { Operation } from '../../../../src/services/commands/operations.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import { timeUuidOf } from '../../../../src/time/repeatable-uuids.ts';
import type { WorkflowMachine } from '../../../../src/workflows/index.ts';
import { planRoom } from '../../../../src/workflows/service/room-step.ts';
import type { State } from '../../../../src/workflows/service/state.ts';
import { checkShard } from '../../../support/workflow-invariants.ts';
import type { ModelRun } from '../support/model.ts';
import type { Access } from './access.ts';
import type { CopyCounter } from './counters.ts';

type Operations = Readonly<Record<string, Operation | undefined>>;

interface Refusal {
  readonly code: string;
  readonly details?: unknown;
}

interface Outcome {
  readonly result?: unknown;
  readonly refusal?: Refusal;
}

interface Address {
  readonly command: string;
  readonly key: string;
}

interface Reply {
  readonly onReply?: string;
  readonly tag?: unknown;
}

/** The invariants read a whole shard, so they are checked after one command in so many. */
const checkedOneIn = 8;
/** More than the runs of any seed take. The model `workflow-limits` has small rooms. */
const room = { runBytes: 2 ** 30, unsettledBytes: 2 ** 30 };

interface Timer extends Address {
  readonly id: string;
  readonly dueMs: number;
  readonly given: unknown;
}

/** A message or a reply on its way. */
interface Transit {
  readonly from: string;
  readonly to: string;
  readonly arrive: () => unknown;
}

export class SingleCopy {
  readonly #run: ModelRun<CopyCounter>;
  readonly #commands: Operations;
  readonly #queries: Operations;
  #state: State = new Map();
  /** The newest setting of each timer, by its key and id. */
  readonly #timers = new Map<string, Timer>();
  readonly #transits = new Set<Transit>();
  /** The last message from one key to another. */
  readonly #channels = new Map<string, Promise<void>>();
  readonly #subscribers = new Set<(event: object) => void>();
  /** One call, message or timer in so many meets trouble. */
  readonly #troubleOneIn: number;
  #idCount = 0;
  #restoreCount = 0;

  constructor(run: ModelRun<CopyCounter>, { commands, definition }: WorkflowMachine) {
    this.#run = run;
    this.#commands = commands as unknown as Operations;
    this.#queries = definition.queries as unknown as Operations;
    this.#troubleOneIn = oneOf(run.random, [20, 100, 1_000]);
  }

  /** A way to the service that ends with the next restore, as the connections to a cluster do. */
  access(): Access {
    const restoreCount = this.#restoreCount;
    return {
      call: (name, given) => this.#call(name, given, restoreCount),
      subscribe: (options) => this.#subscribe(options),
    };
  }

  /** Takes a backup early in the run, and goes back to it a little later. */
  async backUpAndRestore(onRestore: () => void): Promise<void> {
    const run = this.#run;
    await run.sleep(run.random.below(run.settings.durationMs / 3));
    const state = structuredClone(this.#state);
    const [timers, transits] = [[...this.#timers.values()], [...this.#transits]];
    await run.sleep(run.random.below(run.settings.durationMs / 5));
    run.count('restored');
    this.#restoreCount += 1;
    this.#state = state;
    this.#timers.clear();
    this.#transits.clear();
    for (const timer of timers) this.#setTimer({ ...timer });
    for (const { from, to, arrive } of transits) this.#transmit(from, to, arrive);
    onRestore();
  }

  async #call(name: string, given: unknown, restoreCount: number): Promise<unknown> {
    const operation = must(this.#commands[name] ?? this.#queries[name], `the service has ${name}`);
    const input = parsed(operation, structuredClone(given));
    const isLost = this.#hasTrouble() && this.#run.random.below(4) === 0;
    await this.#delay();
    if (isLost && this.#run.random.below(2) === 0) throw timedOut();
    if (restoreCount !== this.#restoreCount) throw timedOut();
    const { result, refusal } =
      name in this.#queries
        ? { result: this.#query(name, input), refusal: undefined }
        : this.#execute({ command: name, key: operation.options?.key?.(input) ?? '' }, input);
    await this.#delay();
    if (isLost) this.#run.count('answersLost');
    if (isLost) throw timedOut();
    if (refusal === undefined) return result;
    const details = { refusal: refusal.code };
    throw new KommanderError('refused', {
      code: 'COMMAND_REFUSED',
      details,
      cause: refusal.details,
    });
  }

  async *#subscribe({ signal }: { readonly signal: AbortSignal }): AsyncGenerator {
    await this.#delay();
    const items: object[] = [{ state: { answer: this.#query('backlogs', undefined) } }];
    let wake = (): void => {};
    const hear = (event: object): void => {
      items.push({ event });
      wake();
    };
    this.#subscribers.add(hear);
    signal.addEventListener('abort', () => this.#subscribers.delete(hear));
    try {
      while (!signal.aborted) {
        await this.#delay();
        if (this.#hasTrouble() && this.#run.random.below(20) === 0)
          throw new KommanderError('the events are gone', { code: 'CURSOR_GONE' });
        yield* items.splice(0);
        if (items.length > 0) continue;
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
    } finally {
      this.#subscribers.delete(hear);
    }
  }

  #hasTrouble(): boolean {
    return !this.#run.isOver && this.#run.random.below(this.#troubleOneIn) === 0;
  }

  #delay(ms = 0): Promise<void> {
    return this.#run.sleep(ms + this.#run.random.below(this.#hasTrouble() ? 1_000 : 5));
  }

  #query(name: string, input: unknown): unknown {
    const query = must(this.#queries[name], `the service has ${name}`);
    const part = structuredClone(
      query(this.#state, input, { timeMs: this.#run.wallMs() } as never),
    );
    const { combine } = query.options as { combine?: (all: unknown[], input: unknown) => unknown };
    return combine === undefined ? part : combine([part], input);
  }

  #execute({ command, key }: Address, input: unknown, replied: Outcome = {}): Outcome {
    const effects: (() => void)[] = [];
    const timeMs = this.#run.wallMs();
    let refusal: Refusal | undefined;
    const context = {
      ...replied,
      key,
      timeMs,
      random: () => this.#run.random.unit(),
      // A worker reads the time from it.
      newId: () =>
        timeUuidOf(timeMs, Buffer.from((++this.#idCount).toString(16).padStart(32, '0'), 'hex')),
      refuse(code: string, details?: unknown): never {
        refusal = { code, details };
        throw new Error(code);
      },
      emit: (name: string, data: unknown) => {
        const event = { name, key, data: structuredClone(data) };
        effects.push(() => this.#emit(event));
      },
      send: (to: Address, given: unknown, reply: Reply = {}) => {
        const message = structuredClone({ from: key, to, given, ...reply });
        effects.push(() => this.#send(message));
      },
      setTimer: (
        id: string,
        when: { afterMs?: number; atMs?: number },
        ...call: [string, unknown]
      ) => {
        const dueMs = when.atMs ?? timeMs + (when.afterMs ?? 0);
        effects.push(() => this.#setTimer({ id, dueMs, command: call[0], key, given: call[1] }));
      },
      cancelTimer: (id: string) => effects.push(() => this.#timers.delete(`${key} ${id}`)),
    };
    try {
      const operation = must(this.#commands[command], `the service has ${command}`);
      const result = structuredClone(operation(this.#state, input, context as never));
      const shard = this.#state.get(key);
      if (shard !== undefined && this.#run.random.below(checkedOneIn) === 0) checkShard(shard);
      for (const effect of effects) effect();
      if (shard?.held?.size && shard.room === undefined) this.#tellRoom();
      return { result };
    } catch (error) {
      const what = (): string => `${command} ${JSON.stringify(input)}: ${(error as Error).stack}`;
      this.#run.check(
        refusal !== undefined,
        'No command of the workflows throws or breaks an invariant',
        what,
      );
      return { refusal: refusal ?? { code: 'COMMAND_FAILED' } };
    }
  }

  /** A leader does this at once. It matters only when runs have outgrown their first room. */
  #tellRoom(): void {
    for (const task of planRoom(this.#state, room, this.#run.wallMs()))
      this.#execute({ command: 'makeRoom', key: task.key }, task);
  }

  #emit(event: object): void {
    for (const hear of this.#subscribers) hear(event);
  }

  #setTimer(timer: Timer): void {
    const name = `${timer.key} ${timer.id}`;
    const ms = Math.max(0, timer.dueMs - this.#run.wallMs());
    this.#timers.set(name, timer);
    void this.#delay(ms).then(() => {
      if (this.#timers.get(name) !== timer) return;
      this.#timers.delete(name);
      this.#execute(timer, timer.given);
    });
  }

  #send(message: Reply & { from: string; to: Address; given: unknown }): void {
    const { from, to, given, onReply, tag } = message;
    this.#transmit(from, to.key, () => {
      const outcome = this.#receive(to, structuredClone(given), onReply !== undefined);
      if (onReply === undefined) return;
      this.#transmit(to.key, from, () =>
        this.#execute({ command: onReply, key: from }, tag, outcome),
      );
    });
  }

  /** A call may come back unexecuted, as it does while a deployment is under way. */
  #receive(to: Address, given: unknown, isCall: boolean): Outcome {
    if (!(isCall && '_version' in to && this.#hasTrouble()))
      return this.#execute(to, parsed(must(this.#commands[to.command], 'it is a command'), given));
    this.#run.count('callsReturned');
    return { refusal: { code: '_TOO_EARLY', details: 'the receiver lacks the version' } };
  }

  #transmit(from: string, to: string, arrive: () => unknown): void {
    const channel = `${from} ${to}`;
    const transit = { from, to, arrive };
    this.#transits.add(transit);
    const arrived = Promise.all([this.#channels.get(channel), this.#delay()]);
    this.#channels.set(
      channel,
      arrived.then(() => {
        if (this.#transits.delete(transit)) arrive();
      }),
    );
  }
}

function parsed({ options }: Operation, given: unknown): unknown {
  const outcome = options?.input?.['~standard'].validate(given) ?? { value: given };
  if ('value' in outcome && !('issues' in outcome && outcome.issues)) return outcome.value;
  throw new KommanderError(`invalid input: ${JSON.stringify(outcome)}`, {
    code: 'INVALID_ARGUMENT',
  });
}

function timedOut(): KommanderError {
  return new KommanderError('no answer in time', {
    code: 'PROPOSAL_TIMEOUT',
    mayHaveCommitted: true,
  });
}
