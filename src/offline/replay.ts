// Replays a crash report (the last inputs of a replica's Raft core) and describes each input and
// the core's decisions in words. Repetitions with the same decisions are described once. The result
// says whether the recorded failure occurred again.

import type { CrashReport } from '../node/replica/crash-reports/crash-report-file.ts';
import {
  describeAnswer,
  describeChange,
  describeEvent,
  describeField,
  describeInput,
} from '../raft/recording/describe.ts';
import { hollowMessage } from '../raft/recording/hollow.ts';
import { type ReplayedStep, type ReplayOutcome, replay } from '../raft/recording/replay.ts';
import type { TraceEvent } from '../raft/trace.ts';
import type { ReplicaId } from '../raft/types.ts';

/** One replayed input of the core. */
export interface CrashReportStep {
  readonly input: string;
  /** Events, decisions and changes of the state, in order, one line each. */
  readonly decisions: readonly string[];
  /** The same as plain JSON values. */
  readonly data: Readonly<Record<string, unknown>>;
}

/** Consecutive inputs that were repeated `times` times with the same decisions. */
export interface CrashReportRound {
  /** Number of the first input, counted from 1. */
  readonly number: number;
  readonly times: number;
  readonly steps: readonly CrashReportStep[];
}

/** Whether `replayCrashReport` has reproduced the failure that the report records. */
export interface CrashReportOutcome {
  /**
   * `reproduced`: the recorded failure occurred again. `clean`: none was recorded and none
   * occurred. `notReproduced`: the recorded failure did not occur. `otherFailure`: another failure
   * occurred, or one where none was recorded. `diverged`: the core behaved differently from the
   * recorded one, so the remaining inputs do not fit.
   */
  readonly kind: 'reproduced' | 'clean' | 'notReproduced' | 'otherFailure' | 'diverged';
  /** The error that ended the replay, if any. */
  readonly error: Error | undefined;
  readonly inputCount: number;
  /** Fields of the core's state that differ from the recorded state at the end. */
  readonly differences: readonly string[];
  /** The core's final state in words: term, role, leader and indexes. */
  readonly end: Readonly<Record<string, string>>;
}

/** Replays the inputs of a report and calls `visit` for each round. */
export function replayCrashReport(
  report: CrashReport,
  visit: (round: CrashReportRound) => void,
): CrashReportOutcome {
  const nameOf = namesOf(report);
  let currentSteps: ReplayedStep[] = [];
  let pendingRound:
    | (CrashReportRound & { readonly cycle: number; readonly text: string })
    | undefined;

  function endRound(): void {
    const [first] = currentSteps;
    if (first === undefined) return;
    const steps = currentSteps.map((step) => describeStep(step, nameOf));
    const text = steps.map(({ input, decisions }) => [input, ...decisions].join('\n')).join('\n');
    currentSteps = [];
    if (
      pendingRound !== undefined &&
      pendingRound.cycle === first.cycle &&
      pendingRound.text === text
    ) {
      pendingRound = { ...pendingRound, times: pendingRound.times + 1 };
      return;
    }
    if (pendingRound !== undefined) visit(pendingRound);
    pendingRound = { number: first.number, times: 1, steps, cycle: first.cycle, text };
  }

  const outcome = replay(report.record, (step) => {
    const [first] = currentSteps;
    if (first?.cycle !== step.cycle || first.round !== step.round) endRound();
    currentSteps.push(step);
  });
  endRound();
  if (pendingRound !== undefined) visit(pendingRound);
  const { error, stepCount, differences, summary } = outcome;
  const kind = compareOutcome(report, outcome);
  const end = Object.fromEntries(
    Object.entries(summary).map(([name, value]) => [name, describeField(name, value, nameOf)]),
  );
  return { kind, error, inputCount: stepCount, differences, end };
}

function compareOutcome(
  { failure }: CrashReport,
  outcome: ReplayOutcome,
): CrashReportOutcome['kind'] {
  switch (outcome.kind) {
    case 'diverged':
      return 'diverged';
    case 'ended':
      return failure === undefined ? 'clean' : 'notReproduced';
    case 'failed': {
      const { error } = outcome;
      const isSame = error?.name === failure?.name && error?.message === failure?.message;
      return isSame ? 'reproduced' : 'otherFailure';
    }
  }
}

/** Maps replica ids to node ids. */
function namesOf({ replicaIds }: CrashReport): (id: ReplicaId) => string {
  const names = new Map(Object.entries(replicaIds).map(([nodeId, id]) => [id, nodeId]));
  return (id) => names.get(id) ?? `replica ${id}`;
}

function describeStep(step: ReplayedStep, nameOf: (id: ReplicaId) => string): CrashReportStep {
  const { input, answers, events, changes } = step;
  const decisions = [
    ...answers.map((answer) => describeAnswer(answer, nameOf)),
    ...events.map((event) => describeEvent(event, nameOf)),
    ...changes.map((change) => describeChange(change, nameOf)),
  ].filter((line) => line !== undefined);
  const plain = events.filter(({ type }) => type !== 'received').map(plainEvent);
  return {
    input: describeInput(input, nameOf),
    decisions,
    data: { input, answers, events: plain, changes },
  };
}

function plainEvent(event: TraceEvent): object {
  return 'message' in event ? { ...event, message: hollowMessage(event.message) } : event;
}
