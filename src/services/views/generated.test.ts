// Views against plain objects. Random programs run on two replicas of a service, and on a plain
// state that is cloned before each command, and dropped if that fails. The second replica is
// restored from snapshots and answers scans in between, so it has kept other views than the first.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import {
  keys,
  type Plan,
  Program,
  type ProgramContext,
} from '../../../test/support/generated-programs.ts';
import {
  append,
  cloneOf,
  type Fields,
  linesOf,
  objectsOf,
  oneOf,
  randomObjects,
  scan,
} from '../../../test/support/generated-states.ts';
import { seedsOf } from '../../../test/support/test-size.ts';
import { must } from '../../base/assert.ts';
import { encode } from '../../base/codec.ts';
import { isKommanderError } from '../../base/errors.ts';
import { type Random, seededRandom } from '../../base/random.ts';
import { serviceStepCodec, serviceStepType } from '../../ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../ports/state-machine.ts';
import { restoreOf, snapshotOf } from '../../testing/contracts/state-machine/bench.ts';
import { digestOf } from '../../testing/contracts/state-machine/figures.ts';
import { deserializeCause, serializeCause } from '../commands/kept-cause.ts';
import { command, query } from '../commands/operations.ts';
import { Failure } from '../commands/outcome.ts';
import type { CallAnswer } from '../instance.ts';
import { defineMachine, instanceOf } from '../machine.ts';
import { Refused, refuse } from '../service/context.ts';
import { encodeValue } from '../service/formats.ts';
import type { ServiceStore } from '../service/store.ts';
import { dataCodec } from '../table/data-codec.ts';

const commandsPerSeed = 12;

/** How a call has ended, in a form that can be compared. */
type Ending =
  | { readonly result: readonly string[] }
  | { readonly refusal: unknown }
  | { readonly error: unknown }
  | { readonly isStoppedByGuard: true };

const stopped: Ending = { isStoppedByGuard: true };

function initialOf(seed: number, isKeyed: boolean): object {
  const random = seededRandom(seed);
  const objects = randomObjects(random);
  const entries = () => keys.map((key) => [key, oneOf(random, objects)] as const);
  if (random.below(3) === 0) return new Map(entries());
  if (isKeyed) return { left: new Map(entries()), right: new Map(entries()) };
  return { ...Object.fromEntries(entries()), all: objects };
}

/** The replicas and the plain state of one seed. */
class Trial {
  readonly #random: Random;
  readonly #isKeyed: boolean;
  readonly #encode: (plan: Plan) => ProposalInput;
  readonly #newReplica: () => StateMachine;
  readonly #steady: StateMachine;
  #restarting: StateMachine;
  #plain: object;
  #index = 0;
  /** The latest run on a replica. */
  #program: Program | undefined;

  constructor(seed: number, isKeyed: boolean) {
    const run = (state: object, plan: Plan, context: ProgramContext): unknown => {
      this.#program = new Program(plan);
      return this.#program.run(state, context);
    };
    const byKey = isKeyed ? { key: ({ key }: Plan) => key ?? '' } : {};
    const service = defineMachine({
      initial: () => initialOf(seed, isKeyed),
      keyed: isKeyed,
      commands: { run: command(byKey, run) },
      queries: {
        guarded: query(byKey, run),
        unguarded: query({ ...byKey, unguarded: true }, run),
        scan: query({ ...(isKeyed && { combine: () => 0 }) }, (state) => scan(state).length),
      },
    });
    this.#random = seededRandom(-seed);
    this.#isKeyed = isKeyed;
    this.#encode = (input) => service.encode({ name: 'run', input });
    this.#newReplica = service;
    [this.#steady, this.#restarting] = [service(), service()];
    this.#plain = initialOf(seed, isKeyed);
  }

  async run(): Promise<void> {
    const data = encode(serviceStepCodec, { kind: 'transact', version: 1, secret: '0'.repeat(64) });
    for (const replica of [this.#steady, this.#restarting])
      await this.#apply(replica, { type: serviceStepType, data });
    for (let count = 0; count < commandsPerSeed; count++) {
      await this.#command();
      const choice = this.#random.below(8);
      if (choice === 0) await this.#restart();
      else if (choice < 3) answerOf(this.#restarting, 'scan');
      else if (choice < 7) this.#query();
    }
    await this.#restart();
  }

  #plan(role: Plan['role']): Plan {
    const seed = this.#random.below(2 ** 32);
    return { seed, role, ...(this.#isKeyed && { key: oneOf(this.#random, keys) }) };
  }

  async #apply(replica: StateMachine, input: ProposalInput): Promise<unknown> {
    const index = this.#index + 1;
    const position = { partitionId: 1, index, term: 1, timestamp: index * 4_096, restored: false };
    return (await replica.apply([{ ...position, ...input }]))?.[0];
  }

  async #command(): Promise<void> {
    this.#index += 1;
    const plan = this.#plan('command');
    const expected = runPlain(this.#plain, plan);
    const ending = expected.program.hasTrespassed ? stopped : expected.ending;
    const isUndone = !('result' in ending);
    if (!isUndone) this.#plain = expected.state;
    const objects = isUndone ? objectsOf(stateOf(this.#steady)) : [];
    let lines: readonly string[] | undefined;
    for (const replica of [this.#steady, this.#restarting]) {
      const eventCount = eventsOf(replica).length;
      const outcome = await this.#apply(replica, this.#encode(plan));
      this.#check(expected.program, () => {
        assert.deepEqual(endingOfCommand(outcome), ending);
        assert.deepEqual(eventsOf(replica).slice(eventCount), isUndone ? [] : expected.events);
        if (isUndone && replica === this.#steady) this.#moveToEnd(expected.deletions, objects);
        lines ??= linesOf(this.#plain);
        assert.deepEqual(linesOf(stateOf(replica)), lines);
      });
    }
    const hashesOf = (replica: StateMachine) => must(instanceOf(replica)?.hasher, 'hasher').hashes;
    this.#check(expected.program, () =>
      assert.deepEqual(hashesOf(this.#restarting), hashesOf(this.#steady), 'outcome hashes'),
    );
  }

  /** Deleted properties come back last. Among themselves, they may have any order. */
  #moveToEnd(deletions: PlainRun['deletions'], replicaObjects: readonly object[]): void {
    for (const [number, object] of objectsOf(this.#plain).entries()) {
      const names = deletions.filter(([at]) => at === number).map(([, name]) => name);
      if (names.length === 0 || !Object.isExtensible(object)) continue;
      for (const name of Object.keys(replicaObjects[number] ?? {}))
        if (names.includes(name) && Object.hasOwn(object, name))
          append(object, name, (object as Fields)[name]);
    }
  }

  #query(): void {
    const name = this.#random.below(5) === 0 ? 'unguarded' : 'guarded';
    const plan = this.#plan(name === 'guarded' && this.#random.below(3) > 0 ? 'query' : 'reader');
    const { program, state, ending } = runPlain(this.#plain, plan);
    const lines = linesOf(this.#plain);
    const mustStop = program.hasTrespassed || !isDeepStrictEqual(linesOf(state), lines);
    const replica = oneOf(this.#random, [this.#steady, this.#restarting]);
    const actual = endingOfQuery(() => answerOf(replica, name, plan));
    // A write that changes nothing may fail or pass.
    const isStopped = mustStop || (program.hasWritten && 'isStoppedByGuard' in actual);
    if (isStopped) program.comparedCount = 0;
    this.#check(program, () => {
      assert.deepEqual(actual, isStopped ? stopped : withoutCause(ending));
      assert.deepEqual(linesOf(stateOf(replica)), lines);
    });
  }

  async #restart(): Promise<void> {
    const snapshot = await snapshotOf(this.#steady);
    assert.deepEqual(await snapshotOf(this.#restarting), snapshot);
    assert.equal(await digestOf(this.#restarting), await digestOf(this.#steady));
    assert.deepEqual(dataCodec.encode(stateOf(this.#steady)), dataCodec.encode(this.#plain));
    this.#restarting = this.#newReplica();
    await restoreOf(this.#restarting, snapshot);
  }

  /** Compares the latest trace with the plain one, runs `compare`, and adds the trace to errors. */
  #check({ trace, comparedCount }: Program, compare: () => void): void {
    const actual = must(this.#program, 'a program has run').trace;
    try {
      assert.deepEqual(actual.slice(0, comparedCount), trace.slice(0, comparedCount));
      compare();
    } catch (cause) {
      throw new Error(`after command ${this.#index}, this has run:\n${actual.join('\n')}`, {
        cause,
      });
    }
  }
}

interface PlainRun {
  readonly program: Program;
  /** The clone on which the program has run. */
  readonly state: object;
  readonly ending: Ending;
  readonly events: readonly string[];
  /** Each object is given by its place in `objectsOf` before the run. */
  readonly deletions: readonly (readonly [at: number, name: string])[];
}

function runPlain(original: object, plan: Plan): PlainRun {
  const [program, state] = [new Program(plan), cloneOf(original)];
  const objects = objectsOf(state);
  const events: string[] = [];
  const emit = (_name: string, data: unknown) => void events.push(encodeValue(data));
  let ending: Ending;
  try {
    const context = plan.role === 'command' ? { refuse, emit } : { refuse };
    ending = { result: linesOf(program.run(state, context)) };
  } catch (thrown) {
    if (thrown instanceof Refused) ending = { refusal: serializeCause(thrown.details) };
    else ending = thrown instanceof TypeError ? stopped : { error: serializeCause(thrown) };
  }
  const deletions = program.deletions.map(([one, name]) => [objects.indexOf(one), name] as const);
  return { program, state, ending, events, deletions };
}

/** Programs catch every TypeError, so one that ends a call comes from the guard. */
function endingOfCommand(outcome: unknown): Ending {
  if (!(outcome instanceof Failure)) return { result: linesOf(outcome) };
  const { code, cause } = outcome.error;
  if (code === 'COMMAND_REFUSED') return { refusal: cause };
  return outcome.toError(false).cause instanceof TypeError ? stopped : { error: cause };
}

function endingOfQuery(ask: () => unknown): Ending {
  try {
    return { result: linesOf(ask()) };
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    if (error.code === 'COMMAND_REFUSED') return { refusal: serializeCause(error.cause) };
    return error.cause instanceof TypeError ? stopped : { error: undefined };
  }
}

/** The caller of a query gets a rebuilt copy of a refusal's details, and no data of an error. */
function withoutCause(ending: Ending): Ending {
  if ('error' in ending) return { error: undefined };
  return 'refusal' in ending
    ? { refusal: serializeCause(deserializeCause(ending.refusal)) }
    : ending;
}

function answerOf(replica: StateMachine, name: string, plan?: Plan): unknown {
  const call = { name, key: plan?.key ?? '', firstVersion: 1, lastVersion: 1, inputs: [plan] };
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };
  return (must(instanceOf(replica)?.direct, 'direct').answer(call, 0, limits) as CallAnswer)[1];
}

function stateOf(replica: StateMachine): object {
  return instanceOf(replica)?.state as object;
}

function eventsOf(replica: StateMachine): string[] {
  const { journal } = must(instanceOf(replica)?.inspect, 'inspect')() as ServiceStore;
  return Array.from(journal.recordsAfter(0, 'event'), ({ data }) => data);
}

async function runSeeds(seeds: readonly number[], isKeyed: boolean): Promise<void> {
  for (const seed of seeds)
    await new Trial(seed, isKeyed).run().catch((cause: unknown) => {
      throw new Error(`repeat it with KOMMANDER_TEST_SIZE=full KOMMANDER_SEED=${seed}`, { cause });
    });
}

test('programs do on views what they do on plain objects, and a failure undoes them', () =>
  runSeeds(seedsOf(55, 55), false));

test('programs of a keyed service do so too, and fail beyond their key', () =>
  runSeeds(seedsOf(10, 10), true));

test('views and plain objects agree for many more seeds (slow)', async () => {
  await runSeeds(seedsOf(250, 20_000).slice(55), false);
  await runSeeds(seedsOf(60, 5_000).slice(10), true);
});
