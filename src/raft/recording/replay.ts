// Replays a recording: a new core in the recorded initial state gets the same inputs and the same
// answers. The core is deterministic, so it must make the same decisions and end in the same state,
// even if an input breaks an invariant.

import { asError } from '../../base/thrown.ts';
import type { Raft } from '../raft.ts';
import type { RaftConfig, RaftState } from '../state.ts';
import type { TraceEvent } from '../trace.ts';
import { emptyConfState, emptyHardState } from '../types.ts';
import type { CoreAnswer, CoreInput } from './core-input.ts';
import { coreStateOf, differencesOf, restoreCore } from './core-state.ts';
import { entriesOf, filledSnapshot } from './hollow.ts';
import { perform } from './perform.ts';
import type { CoreRecord, RecordedStep } from './recording-reader.ts';

/** One replayed input. */
export interface ReplayedStep {
  /** Counts all inputs, repetitions included, from 1. */
  readonly number: number;
  /** The position of its cycle in the recording, and the cycle's repetition; both from 0. */
  readonly cycle: number;
  readonly round: number;
  readonly input: CoreInput;
  readonly answers: readonly CoreAnswer[];
  /** What the core reported while handling the input. */
  readonly events: readonly TraceEvent[];
  /** How the input changed the summary of the state. */
  readonly changes: readonly CoreChange[];
}

/** A field of the summary of a core's state: the fields that an operator knows. */
export type CoreField = number | string | undefined;

export interface CoreChange {
  readonly name: string;
  readonly before: CoreField;
  readonly after: CoreField;
}

export interface ReplayOutcome {
  /**
   * `ended`: all inputs were replayed. `failed`: the core threw `error` in the last step.
   * `diverged`: it asked for other answers than the recorded core, so the replay could not
   * continue.
   */
  readonly kind: 'ended' | 'failed' | 'diverged';
  readonly error: Error | undefined;
  /** Replayed inputs, including one that failed. */
  readonly stepCount: number;
  /** Fields of the final state that differ from the recorded one. */
  readonly differences: readonly string[];
  readonly summary: Readonly<Record<string, CoreField>>;
}

/** The core asks for an answer that the recorded core did not ask for at this point. */
class DivergedError extends Error {
  override readonly name = 'DivergedError';
}

/** Replays all recorded inputs. `visit` is called after each one, even if it failed. */
export function replay(record: CoreRecord, visit: (step: ReplayedStep) => void): ReplayOutcome {
  const run = openReplay(record);
  let number = 0;
  let error: Error | undefined;
  for (const [cycle, { times, steps }] of record.cycles.entries()) {
    for (let round = 0; round < times && error === undefined; round++) {
      for (const step of steps) {
        number += 1;
        const before = summaryOf(run.raft);
        error = tryReplayStep(run, step);
        const { input, answers = [] } = step;
        const changes = changesBetween(before, summaryOf(run.raft));
        visit({ number, cycle, round, input, answers, events: run.events, changes });
        if (error !== undefined) break;
      }
    }
  }
  return {
    kind: kindOf(error),
    error,
    stepCount: number,
    differences: differencesOf(coreStateOf(run.raft), record.end),
    summary: summaryOf(run.raft),
  };
}

function kindOf(error: Error | undefined): ReplayOutcome['kind'] {
  if (error === undefined) return 'ended';
  return error instanceof DivergedError ? 'diverged' : 'failed';
}

interface ReplayState {
  readonly raft: Raft;
  /** What the core will ask for during the current input. */
  answers: CoreAnswer[];
  events: TraceEvent[];
}

function openReplay(record: CoreRecord): ReplayState {
  const config: RaftConfig = {
    ...record.config,
    // Unused: the state comes from the recording.
    initial: {
      hardState: emptyHardState,
      confState: emptyConfState,
      compacted: { index: 0, term: 0 },
      ...{ lastIndex: 0, termRuns: [], appliedIndex: 0 },
    },
    random: {
      below: () => answer(run, 'drawn').value,
      unit: () => answer(run, 'drawn').value,
    },
    storage: {
      entries() {
        const { entries } = answer(run, 'entries');
        return entries === undefined ? undefined : entriesOf(entries);
      },
      snapshot() {
        const { snapshot } = answer(run, 'snapshot');
        return snapshot === undefined ? undefined : filledSnapshot(snapshot);
      },
    },
    trace: (event) => run.events.push(event),
  };
  const raft: Raft = { ...restoreCore(config, record.begin), recording: undefined };
  const run: ReplayState = { raft, answers: [], events: [] };
  return run;
}

function answer<Kind extends CoreAnswer['kind']>(
  run: ReplayState,
  kind: Kind,
): Extract<CoreAnswer, { readonly kind: Kind }> {
  const next = run.answers.shift();
  if (next?.kind === kind) return next as Extract<CoreAnswer, { readonly kind: Kind }>;
  const recorded = next === undefined ? 'no further answer' : `"${next.kind}"`;
  throw new DivergedError(`the core asked for "${kind}", but the recorded core for ${recorded}`);
}

function tryReplayStep(run: ReplayState, { input, answers = [] }: RecordedStep): Error | undefined {
  run.answers = [...answers];
  run.events = [];
  try {
    perform(run.raft, input);
  } catch (error) {
    return asError(error);
  }
  if (run.answers.length === 0) return undefined;
  return new DivergedError(`the core did not ask for ${run.answers.length} recorded answers`);
}

function summaryOf(state: RaftState): Readonly<Record<string, CoreField>> {
  const { log } = state;
  return {
    term: state.currentTerm,
    votedFor: state.votedFor,
    role: state.role,
    leader: state.leader,
    compactedIndex: log.compactedIndex,
    lastIndex: log.lastIndex,
    stableIndex: log.stableIndex,
    commitIndex: log.commitIndex,
    appliedIndex: log.appliedIndex,
  };
}

function changesBetween(
  before: Readonly<Record<string, CoreField>>,
  after: Readonly<Record<string, CoreField>>,
): CoreChange[] {
  return Object.keys(before)
    .filter((name) => before[name] !== after[name])
    .map((name) => ({ name, before: before[name], after: after[name] }));
}
