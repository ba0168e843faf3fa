// Spreads replicas and leaders over the nodes.

import type { Host } from '../host.ts';
import type { Topic } from '../peer-calls/calling.ts';
import type { BalanceMethods } from './api.ts';

export const balanceTopics: readonly Topic<unknown, unknown>[] = [];

/** Called at every tick. */
export function tickBalance(_host: Host, _latenessMs: number): void {}

export function balanceMethods(_host: Host): BalanceMethods {
  const missing = (): Promise<never> => Promise.reject(new Error('there is no balancer yet'));
  return { setPlacement: missing, setBalance: missing, explainBalance: missing };
}
