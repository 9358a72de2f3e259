import type { VNode } from 'preact';
import { NEVER, useLoad } from '../loading.js';
import { useOneTenant } from '../session.js';
import { plural } from '../values/format.js';
import { Link } from './layout.js';

const DAYS = 30;
const COUNTED_MAX = 100;

/** Links the old retained topics of one tenant. It reads a single page, because a whole count reads every message. */
export function StaleRetainedLink(): VNode {
  const olderThanSeconds = DAYS * 86_400;
  const query = { olderThanSeconds, tenant: useOneTenant(), limit: COUNTED_MAX, payloadBytesMax: 0 };
  const { data } = useLoad('GET /api/v1/retained/stale', query, NEVER);
  const found = data?.items.length ?? 0;
  const isWhole = data !== undefined && data.cursor === undefined;
  return (
    <Link to="retained" params={{ olderThan: String(olderThanSeconds) }}>
      {!isWhole && found > 0 && 'at least '}
      {isWhole || found > 0 ? plural(found, 'retained topic') : 'retained topics'} older than {DAYS} d
    </Link>
  );
}
