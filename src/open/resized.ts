// The options of `openNode` for automatic splits and merges: which machines they apply to, and that
// the resizing ends with the node.

import { invalidOption } from '../base/errors.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { lifeOf } from '../node/shared/own-node.ts';
import { guardedObserver } from '../ports/observer.ts';
import { resizeServices } from '../resizing/services.ts';
import { canSplit, storageOf } from '../services/service/store.ts';
import { systemClock } from '../time/system-clock.ts';
import type { ServingOptions } from './options.ts';

type Open = (options: NodeOptions) => Promise<KommanderNode>;

/** @throws INVALID_OPTION the limits would have no effect */
export function resizingOpener(
  given: Omit<ServingOptions, 'http'>,
  { machines = {}, partitions = 1, clock = systemClock, logger = () => {} }: NodeOptions,
  open: Open,
): Open {
  const { splitBytes, splitWritesPerSecond, partitionsMin = partitions } = given;
  if (splitBytes === undefined && splitWritesPerSecond === undefined)
    throw invalidOption(
      'partitionsMin',
      'has no effect without splitBytes or splitWritesPerSecond',
    );
  const services = Object.keys(machines).flatMap((name) => {
    const { definition } = Object(machines[name]) as {
      definition?: Parameters<typeof canSplit>[0];
    };
    if (definition === undefined || !canSplit(definition)) return [];
    return { name, hasDatabase: storageOf(definition) !== undefined };
  });
  if (services.length === 0) {
    throw invalidOption(
      splitBytes === undefined ? 'splitWritesPerSecond' : 'splitBytes',
      'has no effect, because no service in machines can be split. Add keyed: true to a service in memory, or keys to one in SQLite',
    );
  }
  const limits = { splitBytes, splitWritesPerSecond, partitionsMin };
  return async (options) => {
    const node = await open(options);
    const stopping = new AbortController();
    const observer = guardedObserver(logger);
    resizeServices({ node, services, limits, clock, observer, signal: stopping.signal });
    lifeOf(node).attach({ stop: () => stopping.abort() });
    return node;
  };
}
