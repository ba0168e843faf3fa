// What the HTTP port loads when an operator first sends SQL.

import type { TableTools } from '../../typed/service/tables.ts';
import { describeTables } from './descriptions.ts';
import { exportPartition } from './exports.ts';
import { planChanges } from './planning.ts';
import { definitionsOf, selectEach, selectWhole } from './selecting.ts';
import { shapeOf } from './shapes.ts';

export const tableTools: TableTools = {
  definitionsOf,
  describeTables,
  shapeOf,
  selectWhole,
  selectEach,
  planChanges,
  exportPartition,
};
