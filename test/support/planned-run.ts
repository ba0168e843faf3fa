// The decisions of a worker for one run, without a service: a test gives the code and the history,
// and sees what the worker would write.

import { defineMachine } from '../../src/services/machine.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { defineWorkflow, type Flow } from '../../src/workflows/definition.ts';
import type { Late } from '../../src/workflows/service/inputs.ts';
import { serviceVersion } from '../../src/workflows/service/state.ts';
import { type ClaimedRun, versionsOf } from '../../src/workflows/service/views.ts';
import type { Hold } from '../../src/workflows/worker/hold.ts';
import { Planner } from '../../src/workflows/worker/planner.ts';
import type { HistoryEntry } from '../../src/workflows/worker/records.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { Steps } from '../../src/workflows/worker/steps.ts';
import { Unsaved } from '../../src/workflows/worker/unsaved.ts';

type Body = (flow: Flow) => Promise<unknown>;

export class PlannedRun {
  readonly clock = virtualClock();
  readonly claim = {
    run: 'w/1',
    uid: 'uid',
    stamp: '0',
    ...versionsOf(serviceVersion),
  } as ClaimedRun;
  /** The results that it has handed in late. */
  readonly handedIn: Late[] = [];
  readonly replay: Replay;
  readonly unsaved: Unsaved;
  readonly steps: Steps;
  readonly planner: Planner;
  readonly hold: Hold;

  constructor(body: Body, { isFirstVersion = false, removed = [] as string[] } = {}) {
    const workflow = defineWorkflow({ name: 'w', removed }, body);
    const service = { late: async (given: Late) => void this.handedIn.push(given) };
    const host = { link: { clock: this.clock, service }, reporter: { reportRunError() {} } };
    const version = isFirstVersion ? 1 : serviceVersion;
    const hold = { host, claim: this.claim, version, wake() {} } as unknown as Hold;
    const replay = new Replay(workflow, this.claim);
    const [unsaved, steps] = [new Unsaved(hold, replay), new Steps(hold, replay)];
    this.planner = new Planner({ hold, replay, unsaved, steps });
    this.hold = hold;
    this.replay = replay;
    this.unsaved = unsaved;
    this.steps = steps;
  }

  /** Gives the function further entries, and begins nothing. */
  async hear(...entries: HistoryEntry[]): Promise<this> {
    for (const entry of entries) this.replay.addEntry(entry);
    await this.replay.advance();
    return this;
  }

  /**
   * Gives it further entries, and works until it must wait.
   * @returns the status that it asks for, and its new changes: `failed: s failed, failure s`
   */
  async work(...entries: HistoryEntry[]): Promise<string> {
    const { planner, steps, unsaved } = this;
    unsaved.clear();
    await this.hear(...entries);
    for (;;) {
      planner.plan();
      steps.showInWrite();
      if (unsaved.hasCapacity) steps.startPending();
      planner.limitSteps();
      await this.clock.settle();
      const outcome = steps.takeOutcome();
      if (outcome === undefined) break;
      unsaved.record(outcome);
      await this.replay.advance();
    }
    const changes = unsaved.changes.map(({ name, kind, state, target }) =>
      name === '' ? `${kind} ${target ?? ''}`.trim() : `${name} ${state}`,
    );
    return `${planner.releaseStatus()?.status ?? 'held'}: ${changes.join(', ')}`.trim();
  }
}

const takeAnything = (_state: object, _input: unknown): void => {};

export const { pay, refund } = defineMachine({
  name: 'bank',
  initial: () => ({}),
  commands: { pay: takeAnything, refund: takeAnything },
}).commands;

/** The options of a step with an undo that does nothing. */
export const withUndo = { undo() {}, attempts: 1 } as const;

export function fail(): never {
  throw new Error('no');
}

export function hang(): Promise<never> {
  return new Promise(() => {});
}
