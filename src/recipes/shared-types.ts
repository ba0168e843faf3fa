// The public types that `kommander/recipes` and `kommander/client` both export.

export type { RecipeWriteOptions } from './calls/context.ts';
export type { PatienceOptions } from './calls/state-waits.ts';
export type { Lease } from './leases/lease.ts';
export type { LeaseOptions } from './leases/request.ts';
export type { ElectedLeader, Election } from './locks/election.ts';
export type { Lock, LockHolder, LockStatus } from './locks/lock.ts';
export type * from './queues/types.ts';
export type { EndedRun, ScheduleRun } from './schedule-state.ts';
export type { ScheduledTask } from './schedules/caller.ts';
export type { Schedule, ScheduleOptions, ScheduleStatus } from './schedules/schedule.ts';
export type { Sequence } from './sequence.ts';
export type { SharedRecipes } from './shared.ts';
