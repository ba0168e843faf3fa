// What the HTTP port loads when an administrator first sends SQL.

import type { TableTools } from '../../services/service/tables.ts';
import { planChanges } from './change-plan.ts';
import { describeTables } from './descriptions.ts';
import { exportPartition } from './exports.ts';
import { definitionsOf, selectEach, selectWhole } from './select.ts';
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
