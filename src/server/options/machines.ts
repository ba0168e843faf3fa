// The options of `kommander serve FILE`: the defaults of a development node, and what does not fit
// a server that runs services.

import { developmentId } from '../../base/node-limits.ts';
import { flagOf, type GivenOption, type OptionProblem } from './table.ts';

/** Where a node listens if neither its options nor the list of members give an address. */
export const usualListen = '127.0.0.1:8001';
const origin = 'the default for development';
const clusterNames = ['nodeId', 'members', 'join', 'bootstrapExpect', 'discovery', 'nodes'];
const keyStoreNames = ['watchesMax', 'watchHistoryBytes'];

/** Given a file of services and no option for a cluster, the node becomes a cluster of one. */
export function addDevelopmentDefaults(given: Map<string, GivenOption>): void {
  if (!given.has('machines') || clusterNames.some((name) => given.has(name))) return;
  const named = (given.get('advertise') ?? given.get('listen'))?.value;
  const address = typeof named === 'string' ? named : usualListen;
  given.set('nodeId', { value: developmentId, origin });
  given.set('members', { value: `${developmentId}=${address}`, origin });
  if (!given.has('data') && given.get('wal')?.value !== 'memory')
    given.set('data', { value: './data', origin });
}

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
  const unused = keyStoreNames.find((each) => given.has(each));
  if (unused !== undefined)
    return { name: unused, problem: `${flagOf(unused)} has no effect without the key-value store` };
  if (!watch || given.get('members')?.origin === origin) return undefined;
  return {
    name,
    problem:
      '--watch is for a development node, which has neither --node-id nor --members. In a cluster, replicas would run different code on the same log: deploy a new version of the service instead',
  };
}
