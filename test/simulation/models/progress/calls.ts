// What the rules of progress share: a write that every key-value partition takes, and calls inside
// a process.

import { utf8Bytes } from '../../../../src/base/bytes.ts';
import type { WaitOptions } from '../../../../src/node/shared/api/calls.ts';
import type { KommanderNode } from '../../../../src/node/shared/api/node.ts';
import type { RoutedCommit } from '../../../../src/node/shared/api/routing.ts';
import { type ModelProcess, type ModelRun, within } from '../support/model.ts';
import { expectFault } from '../support/recipe-model.ts';

export const progressCounters = {
  served: 'calls that a healthy node served beside a sick one',
  answered: 'calls that a sick node answered',
  followed: 'feeds and watches of a sick node that delivered a change or failed',
  notTakenInVain: 'locks and jobs that a sick node handed over or left alone',
  timely: 'writes that had the right time after a clock had been wrong',
} as const;

export type ProgressRun = ModelRun<keyof typeof progressCounters>;

/** The time in which a cluster must get past one sick node, or a clock that was wrong. */
export function boundMs({ settings }: ProgressRun): number {
  return 3_000 + 12 * settings.electionMs;
}

export function put(
  node: KommanderNode,
  { key, bytes = 0 }: { readonly key: string; readonly bytes?: number },
  options: WaitOptions & { readonly retry?: boolean },
): Promise<RoutedCommit> {
  const data = utf8Bytes(JSON.stringify({ key, value: '' }).padEnd(bytes));
  return node.route(key).replicate('put', data, options);
}

/** @returns undefined if a fault explains the failure of `work`, or if the process dies first */
export function inside<Value>(
  process: ModelProcess,
  work: () => Promise<Value>,
): Promise<Value | undefined> {
  const failed = (error: unknown): undefined => {
    expectFault(error);
  };
  return within(process, () => work().catch(failed));
}
