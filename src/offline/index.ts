// What the command line can do without a node of its own: inspect, convert and repair a closed
// store (`stores`, `repair`), form a new cluster from surviving nodes (`recovery`), and look at a
// directory and at other nodes before a start. The server imports only this file. What users may
// call too (`backup`, `inspection.ts`, `replay.ts`) is exported by src/index.ts and src/tools.ts,
// which must not load the engines.

export { backupSettings } from '../backup/options.ts';
export { timeOf, understoodText } from '../backup/times.ts';
export type {
  Heard,
  MemberAnswer,
  NewcomerAnswer,
} from '../node/control/gossip/direct-requests.ts';
export type { StoreDamage } from '../wal/closed/store-reader.ts';
export type { StoreSurvey, SurveyedPartition } from '../wal/closed/store-survey.ts';
export { dataNamesIn } from '../wal/directory/ignored-names.ts';
export type { BackupSource } from './backup/open-backup.ts';
export { ReplayedStates } from './backup/replayed-states.ts';
export { checkBackup, type Listing, listBackup } from './backup/restorable-times.ts';
export { restoreObserved } from './backup/restore.ts';
export { type Address, lookUpNodes, type Reply } from './lookup.ts';
export { buildMember, withSurvivors } from './recovery/directories.ts';
export { badPlan, loadPlan, logsIn, memberIds, type Plan } from './recovery/plan.ts';
export { type LogPeer, peerFailure, type RepairPeers } from './repair/peers.ts';
export { repairStore } from './repair/repair.ts';
export { notingRuns } from './service-signs.ts';
export { namesIn } from './stores/build.ts';
export { convertStore } from './stores/convert.ts';
export { type DirectoryFacts, describeDirectory } from './stores/directory.ts';
export { type ClosedStore, engineNamed, withClosedStore } from './stores/engines.ts';
export { entryCounter } from './stores/progress.ts';
export { reportOf, type WalReport } from './stores/report.ts';
export { listSkips, skipInStore } from './stores/skips.ts';
export { storedStates } from './stores/state-sizes.ts';
