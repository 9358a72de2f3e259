/** The generated viewers of test/e2e/viewers.test.ts, on three nodes. */
import { it } from 'vitest';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { playViewers, VIEWER_SETTINGS } from '../../support/e2e/generated-viewers.js';
import { cases, randomFor } from '../../support/seed.js';

const TRANSPORTS = ['tcp', 'ws'] as const;
const hosts = useCluster({ ...VIEWER_SETTINGS, 'threads.mqtt': 2 }, {}, 3, TRANSPORTS);

it.each(Array.from({ length: cases(3) }, (_, at) => at))(
  'generated viewers end with the true state (%i)',
  at =>
    playViewers(
      hosts.map(({ broker }) => broker),
      TRANSPORTS,
      randomFor(`viewers on three nodes ${at}`),
      10,
    ),
);
