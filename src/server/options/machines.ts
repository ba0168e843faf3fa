// Defaults and validation for `kommander serve FILE`, which runs the services that the module FILE
// exports instead of the key-value store. The option `machines` holds the path of FILE.

import { developmentId } from '../../base/node-limits.ts';
import { flagOf, type GivenOption, type OptionProblem } from './table.ts';

/** Where a node listens if neither its options nor the list of members give an address. */
export const defaultListen = '127.0.0.1:8001';
/** The `origin` (where a value came from) of the options that this file fills in. */
const developmentOrigin = 'the default for development';
const clusterOptionNames = ['nodeId', 'members', 'join', 'bootstrapExpect', 'discovery', 'nodes'];
const keyStoreOptionNames = ['watchesMax', 'watchHistoryBytes'];

/** Given a file of services and no option for a cluster, the node becomes a cluster of one. */
export function addDevelopmentDefaults(given: Map<string, GivenOption>): void {
  if (!given.has('machines') || clusterOptionNames.some((name) => given.has(name))) return;
  const givenAddress = (given.get('advertise') ?? given.get('listen'))?.value;
  const address = typeof givenAddress === 'string' ? givenAddress : defaultListen;
  given.set('nodeId', { value: developmentId, origin: developmentOrigin });
  given.set('members', { value: `${developmentId}=${address}`, origin: developmentOrigin });
  if (!given.has('data') && given.get('wal')?.value !== 'memory')
    given.set('data', { value: './data', origin: developmentOrigin });
}

/** Whether the node is a development node that was given no address for other nodes. */
export function hasUnaskedPort(given: ReadonlyMap<string, GivenOption>): boolean {
  const hasAddress = given.has('listen') || given.has('advertise');
  return given.get('members')?.origin === developmentOrigin && !hasAddress;
}

/**
 * Refuses key-value store options together with FILE. Also refuses `--watch`, except on a
 * development node, which is recognized by having its `members` from `addDevelopmentDefaults`.
 */
export function machinesProblem(
  options: {
    readonly machines?: string | undefined;
    readonly watch?: boolean | undefined;
  },
  given: ReadonlyMap<string, GivenOption>,
): OptionProblem | undefined {
  const { machines, watch } = options;
  const name = 'watch';
  if (machines === undefined)
    return watch
      ? { name, problem: '--watch needs a file: kommander serve ./shop.ts --watch' }
      : undefined;
  const unusedOption = keyStoreOptionNames.find((each) => given.has(each));
  if (unusedOption !== undefined)
    return {
      name: unusedOption,
      problem: `${flagOf(unusedOption)} has no effect without the key-value store`,
    };
  if (!watch || given.get('members')?.origin === developmentOrigin) return undefined;
  return {
    name,
    problem:
      '--watch is for a development node, which has neither --node-id nor --members. In a cluster, replicas would run different code on the same log: deploy a new version of the service instead',
  };
}
