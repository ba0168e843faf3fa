// `kommander/tools`: what `kommander serve` and the command line need beyond a node, for programs
// like them. These functions describe stored data, replay crash reports and skip entries.

export { findingsMetric } from './node/api/metrics/rows.ts';
export {
  type CrashReport,
  type CrashReportFailure,
  parseCrashReport,
} from './node/replica/crash-reports/crash-report-file.ts';
export { backupFailure } from './node/shared/formats/backup.ts';
export {
  type BaseFacts,
  describeBase,
  describeEntry,
  describeFacts,
  type EntryFacts,
  type NodeFacts,
} from './offline/inspection.ts';
export {
  type CrashReportOutcome,
  type CrashReportRound,
  type CrashReportStep,
  replayCrashReport,
} from './offline/replay.ts';
export { skipEntry } from './offline/skip-entry.ts';
export { type Agenda, type ServiceStep, serviceStepOf } from './ports/service-steps.ts';
