// What `api` offers: the methods of the public node, and what the wiring drives.

export { backUp } from './backup/backup.ts';
export {
  backupStatus,
  beginContinuous,
  endBackup,
  flushBackup,
  loadBackup,
  tickBackup,
} from './backup/continuous.ts';
export { tickHealing } from './comparison/healing.ts';
export { rebuild } from './comparison/rebuilding.ts';
export { verify } from './comparison/verifying.ts';
export { noteBug } from './diagnosis/bugs.ts';
export { noteHttpCertificates } from './diagnosis/certificate-report.ts';
export { noteUnwatched, tickHistory } from './diagnosis/history.ts';
export { noteIncident } from './diagnosis/incidents.ts';
export { diagnosisMethods } from './diagnosis/methods.ts';
export { withAdviceOnPort } from './diagnosis/port-advice.ts';
export { liveOf } from './events/live.ts';
export { eventMethods } from './events/methods.ts';
export { awaitEntry, feedOf } from './feed/feed.ts';
export { relayMessages, tickRelays } from './messages/relay.ts';
export { awaitMessages } from './messages/waiting.ts';
export { metricsOf } from './metrics/collecting.ts';
export { followProviders, leaveProviders } from './metrics/open-telemetry.ts';
export { isServing, unreadyReasons } from './readiness/verdict.ts';
export { tickReadiness } from './readiness/watching.ts';
export { directOf } from './routing/direct.ts';
export { keysByMachine } from './routing/machine-keys.ts';
export { machineMethods } from './routing/machine-methods.ts';
export { queryReplica } from './routing/replica-query.ts';
export { query, routeAt, routeOf } from './routing/route.ts';
export { serviceHandle } from './routing/service-handles.ts';
export type { Owner } from './routing/typed-handles.ts';
export { expireGrouped, sendAllGathered, sendGathered, writeOnce } from './sessions/gathering.ts';
export { ticketMethods } from './sessions/tickets.ts';
export { type Api, newApi } from './state/context.ts';
export { timeMethods } from './timestamps.ts';
export { apiTopics } from './topics.ts';
export { cancelTimers } from './upgrade/cancel-timers.ts';
export { requireVersion } from './upgrade/requiring.ts';
export { upgradeStatus } from './upgrade/status.ts';
