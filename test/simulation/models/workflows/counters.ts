// The situations that the model of workflows counts.

export const counters = {
  completed: 'runs that have completed, children included',
  failed: 'runs that have stayed failed',
  cancelled: 'runs that were cancelled',
  forced: 'cancellations with force',
  effects: 'effects in the ledger',
  calls: 'those of them that calls have had',
  undone: 'effects that an undo has taken back',
  undoneAfterDeployment: 'a deployment has changed the amount between an effect and its undo',
  compensated: 'effects that a catch has taken back',
  remainsNamed: 'a run has named an effect that remains',
  retried: 'retries of a run without a parent',
  childRetried: 'retries of a child',
  followerRefused: 'retries that were refused for what had followed an undone step',
  retryRefused: 'retries that were refused for another reason',
  reliedOnRepeated: 'completed runs with an effect that relies on one which a retry has repeated',
  completedAfterRetry: 'failed orders that the last retry has completed',
  signalsRead: 'completed runs that have got several signals',
  signalsRepeated: 'signals that were sent again with their key',
  judged: 'histories that the oracle has judged',
  signalsJudged: 'those of them in which waits have taken signals',
  retriesJudged: 'retries that the oracle has judged',
  unanswered: 'a run was stuck because the rules have no answer',
  leftByEarlierLap: 'an effect with an undo was left behind by continueAsNew',
  continued: 'runs that have continued as new',
  childUndone: 'effects of a completed child that were undone for its parent',
  repeated: 'a step has begun again after it had taken effect',
  repeatedHere: 'a worker has repeated its own attempt',
  lateResults: 'an attempt has succeeded after it was aborted',
  hung: 'attempts that have hung',
  hangingSeen: 'attempts that still hung at the end, and were looked for',
  blocked: 'an attempt has blocked its worker for longer than a lease',
  unstorable: 'an attempt has returned what cannot be stored',
  pausedInStep: 'attempts whose worker was paused',
  suspendedInStep: 'attempts whose worker was paused with its clock',
  cutOffInStep: 'attempts whose worker was cut off',
  killedInStep: 'attempts whose worker was killed',
  stoppedInStep: 'attempts whose worker was stopped for a deployment',
} as const;

export type Counter = keyof typeof counters;

/** Those that only `single-copy.ts` causes. */
export const copyCounters = {
  answersLost: 'calls that the single copy has run, and not answered',
  restored: 'restores of an earlier state',
  callsReturned: 'messages that it has returned as too early',
} as const;

export type CopyCounter = keyof typeof copyCounters;
