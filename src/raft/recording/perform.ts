// Replays recorded inputs (`core-input.ts`) on a Raft core, by calling the verb (the function of
// `raft.ts`) that each one names.

import { decodeConfChange } from '../conf-change.ts';
import {
  advance,
  applyConfChange,
  campaign,
  compactLog,
  forgetLeader,
  handOverAtOnce,
  inheritLeadership,
  leaveGroup,
  noteSnapshotProgress,
  offerSnapshot,
  propose,
  proposeConfChange,
  type Raft,
  readIndex,
  refuseSnapshot,
  repeatVoteRequests,
  reportSilent,
  reportSnapshot,
  reportUnreachable,
  restartElectionTimer,
  scaleElectionTimeout,
  seedLog,
  skipElectionTimeout,
  step,
  stepDown,
  storageReady,
  takeReady,
  tick,
  transferLeadership,
  trimLog,
} from '../raft.ts';
import type { CoreInput, PlainVerb } from './core-input.ts';
import {
  bytesOf,
  filledInstallSnapshot,
  filledMessage,
  filledSnapshot,
  proposedEntriesOf,
} from './hollow.ts';

const plainVerbs: Readonly<Record<PlainVerb, (raft: Raft) => unknown>> = {
  tick,
  takeReady,
  advance,
  campaign,
  forgetLeader,
  stepDown,
  inheritLeadership,
  leaveGroup,
  restartElectionTimer,
  skipElectionTimeout,
  repeatVoteRequests,
  storageReady,
};

/** Calls the verb that `input` names. @throws what the verb throws */
export function perform(raft: Raft, input: CoreInput): void {
  switch (input.kind) {
    case 'step':
      step(raft, filledMessage(input.message));
      return;
    case 'propose':
      propose(raft, proposedEntriesOf(input.entries));
      return;
    case 'proposeConfChange':
      proposeConfChange(raft, decodeConfChange(bytesOf(input.confChange)));
      return;
    case 'applyConfChange':
      applyConfChange(raft, decodeConfChange(bytesOf(input.confChange)), input.index);
      return;
    case 'transferLeadership':
      return transferLeadership(raft, input.transferee);
    case 'handOverAtOnce':
      handOverAtOnce(raft, input.transferee);
      return;
    case 'readIndex':
      readIndex(raft, input.context);
      return;
    case 'scaleElectionTimeout':
      return scaleElectionTimeout(raft, input.scale);
    case 'reportUnreachable':
      return reportUnreachable(raft, input.peer);
    case 'reportSilent':
      return reportSilent(raft, input.peer);
    case 'noteSnapshotProgress':
      return noteSnapshotProgress(raft, input.peer);
    case 'reportSnapshot':
      return reportSnapshot(raft, input.peer, input.succeeded);
    case 'refuseSnapshot':
      return refuseSnapshot(raft, filledInstallSnapshot(input.message));
    case 'offerSnapshot':
      return offerSnapshot(raft, input.peer);
    case 'seedLog':
      return seedLog(raft, filledSnapshot(input.snapshot));
    case 'compactLog':
      return compactLog(raft, input.index);
    case 'trimLog':
      return trimLog(raft, input.index);
    default:
      plainVerbs[input.kind](raft);
  }
}
