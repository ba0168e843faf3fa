// Checks that multicast works on the loopback interface, before the demo starts nodes that would
// wait for each other: two discoveries have to find each other.

import { randomBytes } from 'node:crypto';
import type { DiscoveryContext } from '../../adapters.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { multicastDiscovery } from '../../discovery/multicast.ts';
import type { Discovery } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';

const interfaceAddress = '127.0.0.1';
const hearMsMax = 5_000;

/**
 * The `--discovery` of nodes that find each other on the loopback interface, under a name that no
 * other run uses.
 *
 * @throws DISCOVERY_FAILED multicast does not work on this host
 */
export async function loopbackMulticast(): Promise<string> {
  const cluster = `demo-${randomBytes(16).toString('hex')}`;
  const first = multicastDiscovery({ cluster, interfaces: [interfaceAddress], intervalMs: 100 });
  const second = multicastDiscovery({ cluster, interfaces: [interfaceAddress], intervalMs: 100 });
  try {
    if (await findEachOther(first, second)) {
      return `multicast://?cluster=${cluster}&interface=${interfaceAddress}`;
    }
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    throw noMulticast(error.message, error);
  } finally {
    await Promise.all([first.close(), second.close()]);
  }
  throw noMulticast(`no announcement arrived within ${hearMsMax} ms`);
}

async function findEachOther(first: Discovery, second: Discovery): Promise<boolean> {
  const { promise: isHeard, resolve } = Promise.withResolvers<boolean>();
  // The timer does not keep the process alive; the sockets do.
  const timer = systemClock.setTimer(hearMsMax, () => resolve(false));
  try {
    await first.open((nodes) => {
      if (nodes.length === 2) resolve(true);
    }, contextOf('first'));
    await second.open(() => {}, contextOf('second'));
    return await isHeard;
  } finally {
    timer.cancel();
  }
}

function contextOf(name: string): DiscoveryContext {
  const self = { nodeId: name, endpoint: '127.0.0.1:1', startId: name };
  return { self, clock: systemClock, observer: () => {} };
}

function noMulticast(reason: string, cause?: unknown): KommanderError {
  return new KommanderError(
    `multicast does not work on ${interfaceAddress} (${reason}); run the demo without --discovery multicast`,
    { code: 'DISCOVERY_FAILED', cause },
  );
}
