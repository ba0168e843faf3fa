// Parameters of a request that several groups of routes take.

import { invalidArgument } from '../base/errors.ts';
import { consistencies } from '../client/protocol/batch.ts';
import { parseChoice, parseInteger } from '../net/index.ts';
import type { ReadOptions } from '../node/shared/api/calls.ts';

/** @throws INVALID_ARGUMENT */
export function parseForward(text: string | undefined): boolean {
  return parseChoice('forward', text, ['true', 'false']) !== 'false';
}

export const consistencyNames = ['consistency', 'max-staleness-ms'] as const;

/** @throws INVALID_ARGUMENT */
export function parseConsistency(
  parameters: Readonly<Partial<Record<(typeof consistencyNames)[number], string>>>,
): ReadOptions {
  const consistency =
    parseChoice('consistency', parameters.consistency, consistencies) ?? 'linearizable';
  const name = 'max-staleness-ms';
  const maxStalenessMs = parseInteger(name, parameters[name], { min: 0, max: 2_147_483_647 });
  if (consistency === 'bounded' && maxStalenessMs !== undefined)
    return { consistency, maxStalenessMs };
  if (consistency !== 'bounded' && maxStalenessMs === undefined) return { consistency };
  throw invalidArgument(name, `"${name}" belongs to consistency=bounded, which requires it`);
}
