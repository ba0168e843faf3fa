// Connects the balancer to its node: the tick, the calls of peers, and the methods for callers.

import { isKommanderError, withoutEffect } from '../../../base/errors.ts';
import { type MapCommand, nextMap } from '../../../cluster/map-commands.ts';
import { type Host, partitionOf } from '../../host.ts';
import { callLeader, type Topic } from '../../peers/calls.ts';
import { checkedOptions, checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import type { BalanceMethods } from '../../shared/api/balance.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import { badArgument } from '../../shared/bad-argument.ts';
import { awaitFinished } from '../map/changing.ts';
import { checkNoEarlierMember, commitMap, persistently, refreshMap } from '../map/committing.ts';
import type { Call } from '../members/leader-calls.ts';
import { explainTopic } from './explaining.ts';
import { handOverTopic } from './moving.ts';
import { checkedFactor, checkedPlacement, nodesFor } from './placing.ts';
import { nowElections, reportTopic } from './reports.ts';
import { runRound } from './rounds.ts';

export const balanceTopics: readonly Topic<unknown, unknown>[] = [
  reportTopic,
  handOverTopic,
  explainTopic,
];

/** Called at every tick. */
export function tickBalance(host: Host, latenessMs: number): void {
  const { balance } = host;
  balance.latenessMs += Math.max(0, latenessMs);
  if (host.state === 'running' && !balance.isRunning && nowElections(host) >= balance.dueAt)
    void runRound(host);
}

export function balanceMethods(host: Host): BalanceMethods {
  return {
    async setPlacement(partitionId, given, options) {
      checkFields('placement', given, ['replicationFactor', 'labels']);
      const command = { kind: 'place', partitionId, placement: checkedPlacement(given) } as const;
      const { plan: isPlan = false } = checkedOptions(options);
      if (typeof isPlan !== 'boolean') throw badArgument('plan', isPlan);
      const call = await beginCall(host, options);
      // Refuses an id that could not be encoded.
      nextMap(host.map, command, host.roster);
      await nodesFor(call, partitionId, command.placement);
      if (!isPlan) await commit(call, command);
    },
    async setBalance(settings, options) {
      checkFields('settings', settings, ['replicationFactor', 'paused']);
      const { paused } = settings;
      if (paused !== undefined && typeof paused !== 'boolean') throw badArgument('paused', paused);
      const replicationFactor = checkedFactor(settings.replicationFactor);
      const isBalancing = paused === undefined ? undefined : !paused;
      const call = await beginCall(host, options);
      if ((replicationFactor ?? isBalancing) === undefined) return;
      await commit(call, { kind: 'policy', isDefault: false, replicationFactor, isBalancing });
    },
    async explainBalance(options) {
      const { limits } = await beginCall(host, options);
      const question = { topic: explainTopic, request: undefined, limits };
      return persistently(host, limits, () =>
        callLeader(host, partitionOf(host, 0), question).catch((error: unknown) => {
          throw isKommanderError(error) ? withoutEffect(error) : error;
        }),
      );
    },
  };
}

/** A misspelt field would silently mean its default. @throws INVALID_ARGUMENT */
function checkFields(argument: string, value: unknown, names: readonly string[]): void {
  if (typeof value !== 'object' || value === null) throw badArgument(argument, value);
  const unknown = Object.keys(value).find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw badArgument(argument, `it has "${unknown}"; expected ${names.join(' or ')}`);
}

async function beginCall(host: Host, options: WaitOptions | undefined): Promise<Call> {
  checkOpen(host);
  const limits = limitsOf(host, checkedOptions(options));
  await refreshMap(host, limits);
  checkNoEarlierMember(host);
  return { host, limits, isChanging: false };
}

async function commit({ host, limits }: Call, command: MapCommand): Promise<void> {
  const { version } = await commitMap(host, command, limits);
  const partitionId = command.kind === 'place' ? command.partitionId : 0;
  await awaitFinished(host, limits, { partitionId, version });
}
