// What `checkMachine` does for services only: it appends the steps of their leader. A state with a
// `stateCodec` gets no views, so for that it also finds the commands that change the state before
// they fail, or change the entries of other keys.

import { isDeepStrictEqual } from 'node:util';
import { must } from '../../../base/assert.ts';
import { encode } from '../../../base/codec.ts';
import { serviceStepCodec, serviceStepType } from '../../../ports/service-steps.ts';
import type { CommittedEntry, ProposalInput, StateMachine } from '../../../ports/state-machine.ts';
import type { CommandContext, Operation } from '../../../services/commands/operations.ts';
import type { AnyDefinition } from '../../../services/definition.ts';
import { defineMachine } from '../../../services/machine.ts';
import { keyedRows, mapsOf, watchReads } from '../../../services/memory/keyed.ts';
import { Refused } from '../../../services/service/context.ts';
import { callType } from '../../../services/service/formats.ts';
import { versionsOf } from '../../../services/service/versions.ts';
import { timestampAt } from '../../../time/timestamp.ts';
import { describeDifference, shown } from '../../determinism/differences.ts';

/** The most entries that fire timers. A timer that sets itself again would never end. */
export const firingsMax = 100;
/** Copying the state is costly, so at most this many executions of each command are checked. */
const copiesMax = 50;

/** What gives the commands of a service the rules that they have in a new cluster. */
export function firstSteps(definition: AnyDefinition): ProposalInput[] {
  const { isPlain, number: version } = versionsOf(definition).newest;
  if (isPlain) return [];
  const data = encode(serviceStepCodec, { kind: 'check', version, secret: '0'.repeat(64) });
  return [{ type: serviceStepType, data }];
}

/** The entries of the commands, and after them those that fire the timers, each at its time. */
export async function withFirings(
  machine: StateMachine,
  commands: readonly CommittedEntry[],
): Promise<readonly CommittedEntry[]> {
  if (commands.at(-1)?.type !== callType) return commands;
  const entries = [...commands];
  const data = encode(serviceStepCodec, { kind: 'fire' });
  await machine.apply(commands);
  while (entries.length < commands.length + firingsMax) {
    const dueMs = (await machine.agenda?.())?.dueMs;
    if (dueMs === undefined) break;
    const last = must(entries.at(-1), 'a check has commands');
    const timestamp = dueMs === 0 ? last.timestamp + 1 : timestampAt(dueMs);
    const entry = { ...last, index: last.index + 1, timestamp, type: serviceStepType, data };
    entries.push(entry);
    await machine.apply([entry]);
  }
  return entries;
}

/**
 * Applies the entries twice. The first pass finds the executions that fail, so that the second
 * needs to copy the state only before those.
 *
 * @returns the mistake of the first command that changes the state and then refuses or throws
 */
export async function findLateRefusal(
  definition: AnyDefinition,
  entries: () => readonly CommittedEntry[],
): Promise<string | undefined> {
  if (definition.commands === undefined) return undefined;
  const failedRuns = new Map<string, number[]>();
  await applyWatched(definition, entries(), ({ name, number }) => ({
    threw() {
      const numbers = failedRuns.get(name) ?? [];
      if (numbers.length < copiesMax) failedRuns.set(name, [...numbers, number]);
    },
  }));
  let mistake: string | undefined;
  await applyWatched(definition, entries(), ({ name, number, state, input }) => {
    if (!failedRuns.get(name)?.includes(number)) return undefined;
    const [before, given] = [structuredClone(state), shown(input)];
    const threw = (thrown: unknown) => {
      const after = structuredClone(state);
      if (isDeepStrictEqual(before, after)) return;
      const how = thrown instanceof Refused ? 'refuses' : 'throws for';
      mistake ??= `the command "${name}" changes the state ${describeDifference([before, after])}, and then ${how} ${given}\n  A change of a state with a stateCodec is not undone. Make all checks before the first change.`;
    };
    return { threw };
  });
  return mistake;
}

/**
 * @returns the mistake of the first command of a `keyed` service that changes another key's entry,
 * or reads one that `initial` has
 */
export async function findForeignChange(
  definition: AnyDefinition,
  entries: () => readonly CommittedEntry[],
): Promise<string | undefined> {
  if (definition.commands === undefined || definition.keyed !== true) return undefined;
  const runCounts = new Map<string, number>();
  const initialKeys = new Set(keyedRows(definition.initial()).map(([, key]) => key));
  let mistake: string | undefined;
  await applyWatched(definition, entries(), ({ name, state, key }) => {
    const count = runCounts.get(name) ?? 0;
    runCounts.set(name, count + 1);
    if (count >= copiesMax) return undefined;
    const before = new Map(structuredClone(mapsOf(state as object)));
    let readKey: string | undefined;
    const stopWatching = watchReads(state as object, (each) => {
      if (each !== key && initialKeys.has(each)) readKey ??= each;
    });
    const returned = () => {
      stopWatching();
      for (const [field, after] of structuredClone(mapsOf(state as object))) {
        const old = before.get(field) ?? new Map<string, unknown>();
        const other = [...old.keys(), ...after.keys()].find(
          (each) => String(each) !== key && !isDeepStrictEqual(old.get(each), after.get(each)),
        );
        if (other === undefined) continue;
        mistake ??= `the command "${name}" has the key "${key}", but changes the entry "${other}" of ${field || 'the state'}\n  After a split, that entry may be in another partition, and the change would be lost. Keep data that changes together under one key.`;
      }
      if (readKey === undefined) return;
      mistake ??= `the command "${name}" has the key "${key}", but reads the entry "${readKey}" of initial\n  Only the partition of that key has the entry. Keep a constant in the code, or pass it in the input.`;
    };
    return { returned, threw: stopWatching };
  });
  return mistake;
}

interface CommandRun {
  readonly name: string;
  /** Counts the runs of all commands. */
  readonly number: number;
  readonly state: unknown;
  readonly input: unknown;
  readonly key: string;
}

interface RunWatcher {
  returned?(): void;
  threw?(thrown: unknown): void;
}

/** @param before is called before each run; its result is told how the run ends */
async function applyWatched(
  definition: AnyDefinition,
  entries: readonly CommittedEntry[],
  before: (run: CommandRun) => RunWatcher | undefined,
): Promise<void> {
  let count = 0;
  const commands = Object.entries<Operation>(definition.commands ?? {}).map(([name, command]) => {
    const watched: Operation = (state, input, context) => {
      const { key } = context as CommandContext;
      const watcher = before({ name, number: count++, state, input, key });
      try {
        const result = command(state, input, context);
        watcher?.returned?.();
        return result;
      } catch (thrown) {
        watcher?.threw?.(thrown);
        throw thrown;
      }
    };
    return [name, Object.assign(watched, command)] as const;
  });
  const machine = defineMachine({ ...definition, commands: Object.fromEntries(commands) } as never);
  await machine(1).apply(entries);
}
