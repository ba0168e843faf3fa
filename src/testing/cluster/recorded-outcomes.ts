// For replaying a backup (`replay.ts`): runs a state machine without a node, and records the
// outcome of each command and timer: its result or refusal, and the events, messages and timers
// that it has asked for.

import { must } from '../../base/assert.ts';
import { messageOf } from '../../base/thrown.ts';
import type { CommittedEntry, StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { Failure } from '../../services/commands/outcome.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { defineMachine, instanceOf } from '../../services/machine.ts';
import { Context, Refused } from '../../services/service/context.ts';
import { decodeValue } from '../../services/service/formats.ts';
import { type Versions, versionFrom } from '../../services/service/versions.ts';

/** What a command or timer has done. It has only the fields that apply. A timer has no result. */
export interface CommandOutcome {
  readonly result?: unknown;
  /** The code that the command has given to `refuse`, and its details. */
  readonly refusal?: string;
  readonly details?: unknown;
  /** The message of any other failure. */
  readonly error?: string;
  readonly events?: readonly { readonly name: string; readonly data: unknown }[];
  readonly messages?: readonly Readonly<Record<'service' | 'command' | 'key' | 'input', unknown>>[];
  /** The timers that the command has set or cancelled. A cancelled one has only its `id`. */
  readonly timers?: readonly {
    readonly id: string;
    readonly dueMs?: number;
    readonly command?: string;
    readonly input?: unknown;
  }[];
}

/** One execution of a timer's command. */
export interface Firing {
  readonly command: string;
  readonly key: string;
  readonly timer: string;
  outcome: CommandOutcome;
}

/** What one log entry has done: the outcome of its command, and of the timers that it fired. */
export interface Applied {
  outcome: CommandOutcome;
  /** By key and id of the timer. */
  readonly firings: Map<string, Firing>;
}

export interface Recorder {
  readonly machine: StateMachine;
  /** One item for each entry. */
  apply(entries: readonly CommittedEntry[]): Promise<Applied[]>;
  close(): Promise<void>;
}

export function recorderOf(versions: Versions, partitionId: PartitionId): Recorder {
  const { definition } = versions.newest;
  let applied = new Map<LogIndex, Applied>();
  let currentExecution: Applied | Firing | undefined;
  const withRecording = (run: (...args: never[]) => unknown) =>
    Object.assign((...args: never[]) => {
      try {
        const result = run(...args);
        const context: unknown = args.at(-1);
        if (currentExecution && context instanceof Context)
          currentExecution.outcome = effectsOf(context);
        return result;
      } catch (error) {
        if (currentExecution)
          currentExecution.outcome =
            error instanceof Refused ? { refusal: error.code } : { error: messageOf(error) };
        throw error;
      }
    }, run);
  const { commands, apply } = definition;
  const wrappedCommands = Object.entries(commands ?? {}).map(
    ([name, run]) => [name, withRecording(run)] as const,
  );
  const recordingDefinition = {
    ...definition,
    ...(commands && { commands: Object.fromEntries(wrappedCommands) }),
    ...(apply && { apply: withRecording(apply) }),
  } as AnyDefinition;
  const machine = defineMachine(withBuildsOf(versions, recordingDefinition) as never)(partitionId);
  const instance = must(instanceOf(machine), 'the machine is typed');
  instance.partitionId = partitionId;
  instance.hasher = undefined;
  instance.watch = {
    batch: (_, run) => run(),
    enter({ index }, command = '', timer) {
      const entryOutcome = applied.get(index);
      currentExecution = entryOutcome;
      if (timer === undefined) return;
      currentExecution = { command, key: timer.key, timer: timer.id, outcome: {} };
      entryOutcome?.firings.set(JSON.stringify([timer.key, timer.id]), currentExecution);
    },
    enterSwitch() {},
    leave() {
      currentExecution = undefined;
    },
  };
  return {
    machine,
    async apply(entries) {
      applied = new Map(entries.map(({ index }) => [index, { outcome: {}, firings: new Map() }]));
      const results = (await machine.apply(entries)) ?? [];
      return [...applied.values()].map(({ outcome, firings }, at) => ({
        outcome: withResult(outcome, results[at]),
        firings,
      }));
    },
    close: async () => instance.store?.close(),
  };
}

/**
 * A machine with builds (bundled versions) takes its code from its list of versions. So the
 * recording `definition` must also replace the newest version in that list.
 */
function withBuildsOf({ builds, all, oldest }: Versions, definition: AnyDefinition): AnyDefinition {
  if (builds === undefined) return definition;
  const newest = versionFrom(definition);
  const at = (number: number) => (number === newest.number ? newest : builds.at(number));
  const versions: Versions = {
    all: all.map((each) => (each.number === newest.number ? newest : each)),
    oldest,
    newest,
    builds: {
      lastNumber: builds.lastNumber,
      at,
      buildAt: (number) => builds.buildAt(number),
      between: (from, to) => builds.between(from, to),
      ids: () => builds.ids(),
      facts: () => builds.facts(),
      hear() {},
      on: (home) => builds.on(home),
    },
  };
  return { ...definition, _code: { ...definition._code, versions } };
}

function effectsOf(context: Context): CommandOutcome {
  const events: NonNullable<CommandOutcome['events']>[number][] = [];
  const timers: NonNullable<CommandOutcome['timers']>[number][] = [];
  const messages: NonNullable<CommandOutcome['messages']>[number][] = [];
  for (const effect of Context.effectsOf(context) ?? []) {
    if (effect.kind === 'emit') events.push({ name: effect.name, data: decodeValue(effect.data) });
    else if (effect.kind === 'cancelTimer') timers.push({ id: effect.id });
    else if (effect.kind === 'send') {
      const { command, key, input } = effect.message;
      messages.push({ service: effect.service, command, key, input: decodeValue(input) });
    } else {
      const { id, dueMs, command, input } = effect.timer;
      timers.push({ id, dueMs, command, input: decodeValue(input) });
    }
  }
  return {
    ...(events.length > 0 && { events }),
    ...(messages.length > 0 && { messages }),
    ...(timers.length > 0 && { timers }),
  };
}

function withResult(effects: CommandOutcome, result: unknown): CommandOutcome {
  if (!(result instanceof Failure)) return result === undefined ? effects : { result, ...effects };
  const { refusal } = result.error.details;
  if (typeof refusal !== 'string') return { error: result.error.message };
  const details = result.toError(false).cause;
  return details === undefined ? { refusal } : { refusal, details };
}
