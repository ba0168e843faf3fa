// What `api` offers: the methods of the public node, what the wiring drives, and what services and
// backups are built on.

export {
  type BackupWork,
  backupCallLimits,
  catchUpLocally,
  holdLocalCopy,
  holdLogAfter,
  isPartitionGoneError,
  notCopiedError,
  type VersionedRange,
  type WantedCopy,
} from './copies/local-copies.ts';
export {
  type CaughtUp,
  catchUpOnLeader,
  holdRemoteCopy,
  versionOn,
} from './copies/remote-copies.ts';
export { noteBug } from './diagnosis/bugs.ts';
export { noteHttpCertificates } from './diagnosis/certificate-report.ts';
export { noteUnwatched, tickHistory } from './diagnosis/history.ts';
export { noteIncident } from './diagnosis/incidents.ts';
export { diagnosisMethods } from './diagnosis/methods.ts';
export { withAdviceOnPort } from './diagnosis/port-advice.ts';
export { noteRegistryFailure } from './diagnosis/registry-rules.ts';
export { tickHealing } from './divergence/automatic-rebuild.ts';
export { verify } from './divergence/comparison-on-demand.ts';
export { tickLostStores } from './divergence/lost-stores.ts';
export { rebuild } from './divergence/rebuild.ts';
export { awaitEntry, feedOf } from './feed/feed.ts';
export { type Cursor, nextPage } from './feed/sources.ts';
export { metricsOf } from './metrics/current-values.ts';
export { detachTelemetryProviders, syncTelemetryProviders } from './metrics/open-telemetry.ts';
export { tickReadiness } from './readiness/catch-up-triggers.ts';
export { isServing, unreadyReasons } from './readiness/verdict.ts';
export { waitForReady } from './readiness/waiting.ts';
export { queryReplica } from './routing/replica-query.ts';
export { query, routeAt, routeOf } from './routing/route.ts';
export {
  earlyRefusal,
  expireGroupedWrites,
  flushAllPendingWrites,
  flushPendingWrites,
  gatherWrite,
  writeOnce,
} from './sessions/pending-writes.ts';
export { ticketMethods } from './sessions/tickets.ts';
export { type Api, newApi } from './state/context.ts';
export type { BackupFacts } from './state/continuous-backup.ts';
export type { HeldCopy } from './state/copies.ts';
export type { Destination, ResultHandler } from './state/sessions.ts';
export { timeMethods } from './timestamps.ts';
export { apiTopics } from './topics.ts';
export { cancelTimers } from './upgrade/cancel-timers.ts';
export { migrateFirst } from './upgrade/migrate-first.ts';
export { requireVersion } from './upgrade/required-version.ts';
export { upgradeStatus } from './upgrade/status.ts';
