// Connects the balancer to its node: the tick, the calls of peers, and the methods for callers.

import { type MapCommand, nextMap } from '../../../cluster/map-commands.ts';
import type { Topic } from '../../peers/calls.ts';
import { retry, throwWithoutEffect, whenMisrouted } from '../../peers/retry.ts';
import { callLeader } from '../../replica/leadership/leader-calls.ts';
import { partitionOf } from '../../replica/replicas.ts';
import type { BalanceMethods } from '../../shared/api/balance.ts';
import type { WaitOptions } from '../../shared/api/calls.ts';
import { badArgument } from '../../shared/bad-argument.ts';
import { checkedOptions, checkOpen, limitsOf } from '../../shared/call-options.ts';
import { awaitFinished } from '../map/changing.ts';
import { checkNoEarlierMember, commitMap, refreshMap } from '../map/committing.ts';
import type { Call } from '../members/leader-calls.ts';
import type { Control } from '../state/context.ts';
import { explainTopic } from './explaining.ts';
import { handOverTopic } from './moving.ts';
import { checkedFactor, checkedPlacement, nodesFor } from './placing.ts';
import { nowElections, reportTopic } from './reports.ts';
import { runRound } from './rounds.ts';

export const balanceTopics: readonly Topic<unknown, unknown, Control>[] = [
  reportTopic,
  handOverTopic,
  explainTopic,
];

/** Called at every tick. */
export function tickBalance(control: Control, latenessMs: number): void {
  const { balance } = control;
  balance.latenessMs += Math.max(0, latenessMs);
  if (
    control.node.state === 'running' &&
    !balance.isRunning &&
    nowElections(control) >= balance.dueAt
  )
    void runRound(control);
}

export function balanceMethods(control: Control): BalanceMethods {
  return {
    async setPlacement(partitionId, given, options) {
      checkFields('placement', given, ['replicationFactor', 'labels']);
      const command = { kind: 'place', partitionId, placement: checkedPlacement(given) } as const;
      const { plan: isPlan = false } = checkedOptions(options);
      if (typeof isPlan !== 'boolean') throw badArgument('plan', isPlan);
      const call = await beginCall(control, options);
      // Refuses an id that could not be encoded.
      nextMap(control.cluster.map, command, control.cluster.roster);
      await nodesFor(call, partitionId, command.placement);
      if (!isPlan) await commit(call, command);
    },
    async setBalance(settings, options) {
      checkFields('settings', settings, ['replicationFactor', 'paused']);
      const { paused } = settings;
      if (paused !== undefined && typeof paused !== 'boolean') throw badArgument('paused', paused);
      const replicationFactor = checkedFactor(settings.replicationFactor);
      const isBalancing = paused === undefined ? undefined : !paused;
      const call = await beginCall(control, options);
      if ((replicationFactor ?? isBalancing) === undefined) return;
      await commit(call, { kind: 'policy', isDefault: false, replicationFactor, isBalancing });
    },
    async explainBalance(options) {
      const { limits } = await beginCall(control, options);
      const question = { topic: explainTopic, request: undefined, limits };
      return retry(control.peers, limits, whenMisrouted, () =>
        callLeader(control.replicas, partitionOf(control.replicas, 0), question).catch(
          throwWithoutEffect,
        ),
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

async function beginCall(control: Control, options: WaitOptions | undefined): Promise<Call> {
  checkOpen(control.replicas);
  const limits = limitsOf(control.replicas, checkedOptions(options));
  await refreshMap(control, limits);
  checkNoEarlierMember(control);
  return { control, limits, isChanging: false };
}

async function commit({ control, limits }: Call, command: MapCommand): Promise<void> {
  const { version } = await commitMap(control, command, limits);
  const partitionId = command.kind === 'place' ? command.partitionId : 0;
  await awaitFinished(control, limits, { partitionId, version });
}
