// Puts entries into a log that leaders no longer write, but that stored logs still have.

import type { TestContext } from 'node:test';
import { partitionBusy } from '../../src/cluster/map-commands.ts';
import { type LeaderStep, serviceStepCodec } from '../../src/ports/service-steps.ts';

type Writer = Parameters<typeof serviceStepCodec.write>[0];

/**
 * Every step of a service is stored as `replace` gives it. For undefined, its append fails.
 * @returns the function that ends this before the test does
 */
export function storeStepsAs(
  t: TestContext,
  replace: (step: LeaderStep) => LeaderStep | undefined,
): () => void {
  const write = serviceStepCodec.write.bind(serviceStepCodec);
  const { mock } = t.mock.method(serviceStepCodec, 'write', (writer: Writer, step: LeaderStep) =>
    write(writer, replace(step) ?? withhold()),
  );
  return () => mock.restore();
}

function withhold(): never {
  throw partitionBusy(0, 'the test withholds this step');
}

/** A new partition begins with the first format of the journal. */
export function withFirstJournal(step: LeaderStep): LeaderStep {
  const upgrades = step.kind === 'journal' || step.kind === 'transact';
  return upgrades ? { kind: 'begin', version: step.version } : step;
}

/** Timers fire without the step from which on those that throw are kept. */
export function droppingFailedTimers(step: LeaderStep): LeaderStep {
  return step.kind === 'orderFailedTimers' ? { kind: 'fire' } : step;
}
