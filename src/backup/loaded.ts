// What a node loads of this folder once it has the option `backup`.

export { withMark } from './marks.ts';
export { newestSound } from './objects.ts';
export { backupSettings } from './options.ts';
export { checkMark, fetchMark, isRefusal } from './place.ts';
export { startShipper } from './shipper.ts';
export { periodsOf } from './spans.ts';
