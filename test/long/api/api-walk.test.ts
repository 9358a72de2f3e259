import { walkSuite } from '../../support/e2e/api-walk.js';
import { useCluster } from '../../support/e2e/cluster-host.js';

const hosts = useCluster();

walkSuite(() => hosts[0].broker, ['POST /cluster/leave', 'POST /node/drain']);
