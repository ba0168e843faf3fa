// What a profile with `hasRegions` draws for the whole run: the election priority of each node,
// and the delay of each link. No healing changes them.

import type { NodeId } from '../../../ports/transport.ts';
import { oneOf, randomStreamOf, type SimulationSettings } from './options.ts';

/** Only a minority may have priority 0, so every majority has a node that campaigns. */
export function drawnPriority({ seed, nodeIds }: SimulationSettings, nodeId: NodeId): number {
  const position = (nodeIds.indexOf(nodeId) + seed) % nodeIds.length;
  const choices = 2 * (position + 1) < nodeIds.length ? [0, 0, 0, 3] : [1, 2, 3, 3, 3];
  return oneOf(randomStreamOf(seed, `priority ${nodeId}`), choices);
}

/** The delay in one direction. A round trip takes at most a fifth of an election timeout. */
export function drawnDelayMs(settings: SimulationSettings, link: string): number {
  const { seed, profile, electionMs } = settings;
  if (!profile.hasRegions) return 0;
  return electionMs * oneOf(randomStreamOf(seed, `distance ${link}`), [0, 0.001, 0.03, 0.1]);
}
