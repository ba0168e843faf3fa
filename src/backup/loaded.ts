// The entry point of the continuous backup. A node imports it only if the option `backup` is set.

export { checkMark, needsOperator } from './destination.ts';
export { isVolumeHung, newestSound, silenceOf } from './objects.ts';
export { type BackupSettings, backupSettings } from './options.ts';
export { type Findings, noFindings, restorableTimes } from './restorable-times.ts';
export { startShipper } from './shipper.ts';
