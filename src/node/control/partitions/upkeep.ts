// Periodic maintenance of the partition map: fetches newer versions, drives splits and merges, and
// deletes data that this node no longer needs.

import {
  askForAgreement,
  dropRetired,
  repeatCampaigns,
  stopStrandedSources,
  takeDueRangeSnapshots,
} from '../../replica/index.ts';
import { fetchMap, followMap } from '../map/map-commands.ts';
import type { Control } from '../state/context.ts';
import { abandonChanges } from './abandoned-changes.ts';
import { tickNaming } from './named-partitions.ts';
import { driveChanges } from './split-merge-phases.ts';
import { examineStrays } from './strays.ts';

/** Called at every tick. */
export function tickMap(control: Control): void {
  if (control.node.state !== 'running') return;
  const isRound = control.node.tickCount % control.settings.electionTicks === 0;
  if (isRound) void fetchMap(control);
  else followMap(control);
  repeatCampaigns(control.replicas);
  askForAgreement(control.replicas);
  driveChanges(control);
  tickNaming(control);
  dropRetired(control.replicas);
  takeDueRangeSnapshots(control.replicas, isRound);
  if (!isRound) return;
  stopStrandedSources(control.replicas);
  examineStrays(control);
  void abandonChanges(control);
}
