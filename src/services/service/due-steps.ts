// Decides which steps a service asks its leader for, apart from those for timers and versions, and
// reports which of the steps that change its rules it has applied. Both go into its agenda.

import type { Agenda, DueKind, RuleStage } from '../../ports/service-steps.ts';
import type { Replica } from './apply-entry.ts';
import { isOfLibrary, workflowsKey } from './commands.ts';
import { isGuardWanted } from './consumers.ts';
import { isCrowdedByRefusals } from './earlier/journal-upgrade.ts';
import { isSweepWanted, journalBoundsOf } from './journal.ts';
import { isJournalUpgraded } from './journal-watermarks.ts';
import type { Version } from './versions.ts';

type Rules = NonNullable<Agenda['_rules']>;

/**
 * @param version gives the facts of the state
 * @param commandVersion will run the next command
 */
export function rulesOf(replica: Replica, version: Version, commandVersion: Version): Rules {
  const { header } = replica.store;
  const { builtIn } = version.definition;
  const hasJournal = !version.isPlain && !builtIn;
  const isOfApplication = !builtIn && !(workflowsKey in replica.versions.newest.definition);
  return {
    journal: hasJournal ? stageOf(isJournalUpgraded(header.marks)) : undefined,
    orderFailedTimers: isOfApplication ? stageOf(header.ordersFailedTimers === true) : undefined,
    guard: header.guardsConsumers ? 'applied' : undefined,
    confine: header.keys && 'applied',
    transact: commandStage(replica, commandVersion, header.hasTransactions),
    check: commandStage(replica, commandVersion, header.checksCommands),
  };
}

/** In the order in which they are to be appended. */
export function dueStepsOf(replica: Replica, version: Version, rules: Rules): DueKind[] {
  const { store } = replica;
  const kinds: DueKind[] = [];
  if (isGuardWanted(store.header)) kinds.push('guard');
  if (rules.journal === 'lacking' && needsLaterJournal(replica, version)) kinds.push('journal');
  if (!version.definition.builtIn && isSweepWanted(store, version)) kinds.push('sweep');
  // The leader appends `orderFailedTimers` before it fires, which lets the failed ones be retried.
  if (rules.orderFailedTimers === 'lacking' && hasFailedTimers(replica)) kinds.push('fire');
  return kinds;
}

function stageOf(isApplied: boolean): RuleStage {
  return isApplied ? 'applied' : 'lacking';
}

/** Of a step that changes the rules for the application's commands. */
function commandStage(
  { versions }: Replica,
  version: Version,
  isApplied: true | undefined,
): RuleStage | undefined {
  if (isApplied) return 'applied';
  const { newest } = versions;
  if (isOfLibrary(newest.definition) || newest.isPlain) return undefined;
  return version.isPlain ? 'later' : 'lacking';
}

/** A journal keeps the earlier format for as long as that does no harm. */
function needsLaterJournal({ store, isUpgradeAsked }: Replica, version: Version): boolean {
  return isUpgradeAsked || isCrowdedByRefusals(store, journalBoundsOf(version).bytesMax);
}

function hasFailedTimers({ store }: Replica): boolean {
  return store.header.keepsFailedTimers === true && store.timers.failures().count > 0;
}
