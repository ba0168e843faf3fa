// `checkMachine`, the first test to write for a state machine of `defineMachine`. Without a node,
// it finds bugs in `apply` and mistakes that would let replicas differ.

import assert from 'node:assert/strict';
import { must } from '../../../base/assert.ts';
import { onRejection } from '../../../base/thenables.ts';
import { badArgument } from '../../../node/shared/bad-argument.ts';
import type { CommittedEntry, StateMachine } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Operation } from '../../../services/commands/operations.ts';
import { parsed } from '../../../services/commands/schema.ts';
import type { AnyDefinition } from '../../../services/definition.ts';
import type { OwnStore } from '../../../services/instance.ts';
import { instanceOf, type Machine } from '../../../services/machine.ts';
import { Guard, hasViews } from '../../../services/memory/guard.ts';
import { keyOf } from '../../../services/service/calls.ts';
import { refuse } from '../../../services/service/context.ts';
import { commandType } from '../../../services/service/formats.ts';
import type { GivenOf, Service } from '../../../services/service/service.ts';
import { storageOf } from '../../../services/service/store.ts';
import { type Version, versionsOf } from '../../../services/service/versions.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { findChangingRead } from '../../determinism/changing-reads.ts';
import { dependenceText, findDependence, type Replay } from '../../determinism/dependence.ts';
import { differenceOf, type Specimen, shown, specimenOf } from '../../determinism/differences.ts';
import { withDisguises } from '../../determinism/disguises.ts';
import { restoreOf, snapshotOf } from './bench.ts';
import { findForeignChange, findLateRefusal, firstSteps, withFirings } from './service-checks.ts';

/** What `checkMachine` tries. */
export interface MachineCheck<State, Command, Queries = unknown> {
  /** Applied in this order. Include some that are refused. A service takes `{ name, input }`. */
  readonly commands: readonly Command[];
  /** The functions that the program gives to `read`. */
  readonly reads?: readonly ((state: Readonly<State>, index: LogIndex) => unknown)[];
  /** Arguments for the machine's queries. A query that is not named here is called without one. */
  readonly queries?: {
    readonly [Name in keyof Queries]?: readonly InputOf<Queries[Name]>[];
  };
}

type InputOf<Query> = Query extends { readonly options: unknown }
  ? GivenOf<Query>
  : Query extends (state: never, input: infer Input, context: never) => unknown
    ? Input
    : never;

/** Reads and snapshots are tried after at most about so many of the commands, evenly spread. */
const stopsMax = 200;

/**
 * Applies the commands to several replicas of a typed machine, and tries its queries and the reads
 * in between. After the commands, it fires the timers of a service.
 *
 * @throws AssertionError the machine depends on the clock or on a variable outside its state, or
 *   draws random values; a query, a read or `health` writes to the state; a command or query of a
 *   `keyed` service uses another key; a command has a bug, such as a TypeError; a command changes a
 *   state with a `stateCodec` and then fails; or a snapshot loses something
 * @throws INVALID_ARGUMENT the check is not valid, or `check` or the codec refuses a command
 */
export async function checkMachine<State, Command, Result, Queries>(
  machine:
    | Machine<State, Command, Result, Queries>
    | Service<State, unknown, Queries, unknown, Command, Result>,
  check: NoInfer<MachineCheck<State, Command, Queries>>,
): Promise<void> {
  if (typeof machine !== 'function' || machine.definition === undefined)
    throw badArgument('machine', 'it is not a result of defineMachine');
  const definition = machine.definition as unknown as AnyDefinition;
  checkArguments(check, definition.queries ?? {});
  const steps = firstSteps(definition);
  const proposals = [...steps, ...check.commands.map((command) => machine.encode(command))];
  const firstEntries = proposals.map((proposal, at): CommittedEntry => {
    const position = { partitionId: 1, index: at + 1, term: 1, timestamp: (at + 1) * 4_096 };
    return { ...position, ...proposal, restored: false };
  });
  const stores: OwnStore[] = [];
  const specimen = specimenOf(() => {
    const replica = machine(1);
    const store = instanceOf(replica)?.store;
    if (store !== undefined) stores.push(store);
    return replica;
  });
  try {
    await checkReplicas(specimen, { definition, check, firstEntries });
  } finally {
    for (const store of stores) await store.close();
  }
}

interface CheckInput {
  readonly definition: AnyDefinition;
  readonly check: AnyCheck;
  /** The leader's first steps, and then the check's commands. */
  readonly firstEntries: readonly CommittedEntry[];
}

async function checkReplicas(specimen: Specimen, input: CheckInput): Promise<void> {
  const { definition, check, firstEntries } = input;
  const entries = await withFirings(specimen.machine(), firstEntries);
  const stepCount = firstEntries.length - check.commands.length;
  const replay: Replay = {
    entries: () => entries.map((entry) => ({ ...entry, data: new Uint8Array(entry.data) })),
    nameOf({ index }) {
      if (index > firstEntries.length) return 'the firing of a timer';
      const at = index - stepCount - 1;
      return at < 0 ? 'the start' : `commands[${at}], ${shown(check.commands[at])}`;
    },
  };
  // Replay with fake clocks and random sources, to find what the result depends on.
  const dependence = await withDisguises(() => findDependence(specimen, replay));
  // Any use of randomness fails the check, since no number of runs proves that it never changes
  // the state.
  const isRandom = dependence.sources.some(({ kind }) => kind === 'randomness');
  if (isRandom || dependence.difference !== undefined) assert.fail(dependenceText(dependence));
  // A state in a database needs none of the checks below: the database refuses writes by queries,
  // and rolls back a command that fails.
  if (storageOf(definition) !== undefined) return checkSteps(specimen, replay, async () => []);
  const { newest } = versionsOf(definition);
  await checkSteps(specimen, replay, (entry) => readsOf(check, newest, entry));
  // Views undo a command that fails, and stop one at another key, which `applyWithoutBug` reports.
  if (hasViews({ newest }, newest.definition)) return;
  const replayed = () => replay.entries();
  const mistake =
    (await findLateRefusal(definition, replayed)) ??
    (await findForeignChange(definition, replayed));
  if (mistake !== undefined) assert.fail(mistake);
}

type AnyCheck = MachineCheck<never, unknown, Record<string, (state: never, any: unknown) => void>>;

function checkArguments(given: object, queries: object): void {
  const { commands, reads = [], queries: queryArguments = {}, ...rest } = { ...given } as AnyCheck;
  const [unknown] = Object.keys(rest);
  if (unknown !== undefined)
    throw badArgument(unknown, 'it is unknown; a check has commands, reads and queries');
  if (!Array.isArray(commands) || commands.length === 0)
    throw badArgument('commands', 'it must be a list of at least one command');
  if (!Array.isArray(reads) || reads.some((read) => typeof read !== 'function'))
    throw badArgument('reads', 'it must be a list of functions');
  for (const [name, list] of Object.entries(queryArguments))
    if (!Object.hasOwn(queries, name) || !Array.isArray(list))
      throw badArgument('queries', `"${name}" must name a query, and have a list of arguments`);
}

/** A query, `health` or a function of `reads`, with its input. */
interface StateRead {
  readonly name: string;
  /** The only key that it may use. */
  readonly key?: string | undefined;
  readonly run: (state: object) => unknown;
}

/** @param entry the last one that was applied */
async function readsOf(
  check: object,
  { definition, queries }: Version,
  entry: CommittedEntry | undefined,
): Promise<StateRead[]> {
  const context = { timeMs: timestampWallMs(entry?.timestamp ?? 0), refuse };
  const { reads = [], queries: queryArguments = {} } = check as AnyCheck;
  const all = reads.map(
    (read, at): StateRead => ({
      name: `reads[${at}]`,
      run: (state) => read(state as never, entry?.index ?? 0),
    }),
  );
  const { keyed } = definition;
  if (definition.health !== undefined)
    all.push({ name: 'health', run: (state) => definition.health?.(state, context) });
  for (const [name, query] of queries)
    for (const argument of queryArguments[name] ?? [undefined]) {
      const { input: schema, key: keyFunction, unguarded } = query.options ?? {};
      const isConfined = keyed === true && keyFunction !== undefined && unguarded !== true;
      try {
        const { value } = await parsed(schema, structuredClone(argument));
        all.push({
          name: `the query "${name}"`,
          key: isConfined ? keyIfAny(query, value) : undefined,
          run: (state) => query(state, value, context as never),
        });
      } catch {
        // A node would refuse this input too.
      }
    }
  return all;
}

/** A query for which the check has no argument may have no key, and is still tried. */
function keyIfAny(query: Operation, input: unknown): string | undefined {
  try {
    return keyOf(query, input) || undefined;
  } catch {
    return undefined;
  }
}

/**
 * One replica applies all commands. After each batch, it is compared with a replica that was
 * restored from its last snapshot.
 */
async function checkSteps(
  specimen: Specimen,
  replay: Replay,
  readsAt: (entry: CommittedEntry | undefined) => Promise<readonly StateRead[]>,
): Promise<void> {
  const entries = replay.entries();
  const stride = Math.ceil(entries.length / stopsMax);
  const machine = specimen.machine();
  await checkReads(specimen, machine, () => readsAt(undefined));
  for (let from = 0; from < entries.length; from += stride) {
    const batch = entries.slice(from, from + stride);
    const last = must(batch.at(-1), 'a batch has entries');
    const restored = await restoredCopy(specimen, machine);
    for (const entry of batch) await applyWithoutBug(machine, entry, replay);
    await restored.apply(batch);
    const states = [await specimen.state(machine), await specimen.state(restored)] as const;
    const position = await differenceOf(specimen, states);
    if (position !== undefined)
      assert.fail(
        `after ${replay.nameOf(last)}, a replica that was restored from a snapshot differs ${position}\n  The snapshot loses something, or apply uses a variable outside the state.`,
      );
    await checkReads(specimen, machine, () => readsAt(last));
  }
}

async function applyWithoutBug(
  machine: StateMachine,
  entry: CommittedEntry,
  replay: Replay,
): Promise<void> {
  const bugs: Error[] = [];
  must(instanceOf(machine), 'the machine is typed').onBug = ({ error }) => bugs.push(error);
  await machine.apply([entry]);
  const culprit = entry.type === commandType ? 'apply' : 'a command';
  for (const { stack } of bugs)
    assert.fail(`${culprit} has a bug at ${replay.nameOf(entry)}: ${stack}`);
}

/**
 * Each read runs on views of a copy, also if a node would give it none. Those find even a write
 * that happens to change nothing, such as sorting a sorted array. Then it runs on the state itself,
 * for the writes that views do not see.
 *
 * @param reads makes new inputs at each call, because a query may change its input
 */
async function checkReads(
  specimen: Specimen,
  machine: StateMachine,
  reads: () => Promise<readonly StateRead[]>,
): Promise<void> {
  const onViews = await reads();
  if (onViews.length === 0) return;
  const copy = stateOf(await restoredCopy(specimen, machine));
  for (const read of onViews) checkOnViews(copy, read);
  const onMachine = (await reads()).map(({ name, run }) => ({
    name,
    run: (each: StateMachine) => run(stateOf(each)),
  }));
  const mistake = await findChangingRead(specimen, machine, onMachine);
  if (mistake !== undefined) assert.fail(mistake);
}

function checkOnViews(state: object, { name, key, run }: StateRead): void {
  try {
    new Guard().read(name, state, key, (view) => {
      try {
        onRejection(run(view), () => {});
      } catch {
        // A read may refuse. If it has broken a rule, the guard throws that again.
      }
    });
  } catch (error) {
    assert.fail(`${(error as Error).stack}`);
  }
}

async function restoredCopy(specimen: Specimen, machine: StateMachine): Promise<StateMachine> {
  const copy = specimen.machine();
  await restoreOf(copy, await snapshotOf(machine));
  return copy;
}

function stateOf(machine: StateMachine): object {
  return must(instanceOf(machine), 'the machine is typed').state as object;
}
