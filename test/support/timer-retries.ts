// Retries all failed timers as the route does, for nodes without a port.

import type { KommanderNode } from '../../src/index.ts';
import { accessOf } from '../../src/node-services/calls/service-handles.ts';
import { Journals } from '../../src/node-services/events/journals.ts';
import {
  type RetriedTimers,
  retryOldestTimers,
} from '../../src/node-services/events/timer-retries.ts';

/** @returns the count of each step */
export async function retryAllTimers(
  node: KommanderNode,
  machine: unknown,
): Promise<(number | undefined)[]> {
  const access = accessOf(node.service(machine as never));
  const journals = new Journals(access, { timeoutMs: access.owner.timing.attemptMs });
  const counts = [];
  let step: RetriedTimers = {};
  do {
    step = await retryOldestTimers(journals, step.next);
    counts.push(step.count);
  } while (step.next !== undefined);
  return counts;
}
