import { expect, it } from 'vitest';
import { keyOf } from '../../../../../src/admin/ops/storage/ranges.js';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { readSpans } from '../../../../../src/common/contract/spans.js';
import { ServedReports } from '../../../../../src/storage/inbox/announce/served-reports.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { contains } from '../../../../../src/storage/kv/kv.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const CLIENTS = ['ann', 'max', 'zoe'];

it('a store reports the keys of its replicas when they change, and again to a restarted thread', () => {
  const cluster = new GatewayCluster();
  const { raft, inbox } = cluster.gateway.ranges;
  const sent: string[][] = [];
  const reports = new ServedReports([1], (_, bytes, start, end) => {
    const spans = readSpans(new ByteReader(bytes, start + 5, end));
    const keyOfClient = (id: string) => keyOf(SERVICE.SESSIONS, `${TENANT}/${id}`);
    return sent.push(spans.map(span => CLIENTS.filter(id => contains(span, keyOfClient(id))).join())) > 0;
  });
  const news = () => {
    cluster.gossip();
    cluster.pass(500);
    reports.flush(inbox.proposer.directory, raft.id);
    return sent.splice(0);
  };
  expect(news()).toEqual([[]]);
  cluster.split('m');
  cluster.until(() => cluster.leaderOf('zoe') >= 0);
  expect(news()).toEqual([]);
  cluster.move('zoe', [1, 2, 3]);
  expect(news()).toEqual([['max,zoe']]);
  cluster.move('ann', [1, 2, 3]);
  expect(news()).toEqual([['ann,max,zoe']]);
  reports.repeat();
  expect(news()).toEqual([['ann,max,zoe']]);
});
