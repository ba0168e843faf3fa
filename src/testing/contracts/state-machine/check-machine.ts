// The first test of a typed machine. Without a node, it finds bugs in `apply` and mistakes that
// would let replicas differ.

import assert from 'node:assert/strict';
import { must } from '../../../base/assert.ts';
import { badArgument } from '../../../node/shared/bad-argument.ts';
import type { CommittedEntry, StateMachine } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { MachineQueries } from '../../../typed/definition.ts';
import { instanceOf, type Machine } from '../../../typed/machine.ts';
import { findChangingRead, findWritingRead, type Read } from '../../determinism/changing-reads.ts';
import { dependenceText, findDependence, type Replay } from '../../determinism/dependence.ts';
import { differenceOf, type Specimen, shown, specimenOf } from '../../determinism/differences.ts';
import { withDisguises } from '../../determinism/disguises.ts';
import { restoreOf, snapshotOf } from './bench.ts';

/** What `checkMachine` tries. */
export interface MachineCheck<State, Command, Queries = unknown> {
  /** Applied in this order. Include some that `apply` refuses. */
  readonly commands: readonly Command[];
  /** The functions that the program gives to `read`. */
  readonly reads?: readonly ((state: Readonly<State>, index: LogIndex) => unknown)[];
  /** Arguments for the machine's queries. A query that is not named here is called without one. */
  readonly queries?: {
    readonly [Name in keyof Queries]?: readonly (Queries[Name] extends (
      state: never,
      argument: infer Argument,
    ) => unknown
      ? Argument
      : never)[];
  };
}

/** Reads and snapshots are tried after at most about so many of the commands, evenly spread. */
const stopsMax = 200;

/**
 * Applies the commands to several replicas of a typed machine, and tries its queries and the reads
 * in between.
 *
 * @throws AssertionError the machine depends on the clock or on a variable outside its state, or
 *   draws random values; a query or a read changes the state; `apply` has a bug, such as a
 *   TypeError; or a snapshot loses something
 * @throws INVALID_ARGUMENT the check is not valid, or `check` or the codec refuses a command
 */
export async function checkMachine<State, Command, Result, Queries>(
  machine: Machine<State, Command, Result, Queries>,
  check: NoInfer<MachineCheck<State, Command, Queries>>,
): Promise<void> {
  if (typeof machine !== 'function' || machine.definition === undefined)
    throw badArgument('machine', 'it is not a result of defineMachine');
  const { queries = {} } = machine.definition;
  checkArguments(check, queries);
  const specimen = specimenOf(() => machine(1));
  const encoded = check.commands.map((command) => machine.encode(command));
  const replay: Replay = {
    entries: () =>
      encoded.map(({ type, data }, at) => {
        const place = { partitionId: 1, index: at + 1, term: 1, timestamp: (at + 1) * 4_096 };
        return { ...place, type, data: new Uint8Array(data), restored: false };
      }),
    nameOf: ({ index }) => `commands[${index - 1}], ${shown(check.commands[index - 1])}`,
  };
  const dependence = await withDisguises(() => findDependence(specimen, replay));
  // Any use of randomness fails the check, since no number of trials proves that it never changes
  // the state.
  const isRandom = dependence.sources.some(({ kind }) => kind === 'randomness');
  if (isRandom || dependence.difference !== undefined) assert.fail(dependenceText(dependence));
  await checkSteps(specimen, replay, (index) => readsOf(check, queries, index));
}

type AnyCheck = MachineCheck<never, unknown, Record<string, (state: never, any: unknown) => void>>;

function checkArguments(given: object, queries: object): void {
  const { commands, reads = [], queries: asked = {}, ...rest } = { ...given } as AnyCheck;
  const [unknown] = Object.keys(rest);
  if (unknown !== undefined)
    throw badArgument(unknown, 'it is unknown; a check has commands, reads and queries');
  if (!Array.isArray(commands) || commands.length === 0)
    throw badArgument('commands', 'it must be a list of at least one command');
  if (!Array.isArray(reads) || reads.some((read) => typeof read !== 'function'))
    throw badArgument('reads', 'it must be a list of functions');
  for (const [name, list] of Object.entries(asked))
    if (!Object.hasOwn(queries, name) || !Array.isArray(list))
      throw badArgument('queries', `"${name}" must name a query, and have a list of arguments`);
}

function readsOf(check: object, queries: MachineQueries<never>, index: LogIndex): Read<object>[] {
  const { reads = [], queries: asked = {} } = check as AnyCheck;
  return [
    ...Object.entries(queries).flatMap(([name, query]) =>
      (asked[name] ?? [undefined]).map((argument) => ({
        name: `the query "${name}"`,
        run: (state: object) => query(state as never, structuredClone(argument) as never),
      })),
    ),
    ...reads.map((read, at) => ({
      name: `reads[${at}]`,
      run: (state: object) => read(state as never, index),
    })),
  ];
}

/**
 * One replica applies all commands. At each stop, it is compared with a replica that was restored
 * from its last snapshot.
 */
async function checkSteps(
  specimen: Specimen,
  replay: Replay,
  readsAt: (index: LogIndex) => readonly Read<object>[],
): Promise<void> {
  const entries = replay.entries();
  const stride = Math.ceil(entries.length / stopsMax);
  const machine = specimen.machine();
  await checkReads(specimen, machine, readsAt(0));
  for (let from = 0; from < entries.length; from += stride) {
    const batch = entries.slice(from, from + stride);
    const last = must(batch.at(-1), 'a batch has entries');
    const restored = await restoredCopy(specimen, machine);
    for (const entry of batch) await applyWithoutBug(machine, entry, replay);
    await restored.apply(batch);
    const states = [await specimen.state(machine), await specimen.state(restored)] as const;
    const place = await differenceOf(specimen, states);
    if (place !== undefined)
      assert.fail(
        `after ${replay.nameOf(last)}, a replica that was restored from a snapshot differs ${place}\n  The snapshot loses something, or apply uses a variable outside the state.`,
      );
    await checkReads(specimen, machine, readsAt(last.index));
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
  for (const { stack } of bugs) assert.fail(`apply has a bug at ${replay.nameOf(entry)}: ${stack}`);
}

async function checkReads(
  specimen: Specimen,
  machine: StateMachine,
  reads: readonly Read<object>[],
): Promise<void> {
  if (reads.length === 0) return;
  const onMachine = reads.map((read) => ({
    ...read,
    run: (each: StateMachine) => read.run(stateOf(each)),
  }));
  const mistake =
    (await findChangingRead(specimen, machine, onMachine)) ??
    (await findWritingRead(stateOf(await restoredCopy(specimen, machine)), reads));
  if (mistake !== undefined) assert.fail(mistake);
}

async function restoredCopy(specimen: Specimen, machine: StateMachine): Promise<StateMachine> {
  const copy = specimen.machine();
  await restoreOf(copy, await snapshotOf(machine));
  return copy;
}

function stateOf(machine: StateMachine): object {
  return must(instanceOf(machine), 'the machine is typed').state as object;
}
