// The methods of a node that take a service or another typed machine. They are the same for a node
// in this thread and for the proxy of one in a worker thread.

import type {
  KommanderNode,
  NodeSettings,
  PlainMethods,
  ServiceMethodName,
} from '../node/shared/index.ts';
import { machineMethods } from './calls/machine-methods.ts';
import { serviceHandle } from './calls/service-handles.ts';
import type { Owner } from './calls/typed-handles.ts';
import { liveOf } from './events/live.ts';
import { eventMethods } from './events/methods.ts';

/** @param plain the forms that take no machine */
export function serviceMethods(
  ownerOf: () => Owner,
  settings: NodeSettings,
  plain: PlainMethods,
): Pick<KommanderNode, ServiceMethodName | keyof PlainMethods> {
  return {
    ...machineMethods(ownerOf, settings, plain),
    ...eventMethods(ownerOf),
    service: (machine) => serviceHandle(ownerOf(), machine, liveOf) as never,
  };
}
