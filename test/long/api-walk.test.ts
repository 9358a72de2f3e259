import { walkSuite } from '../e2e/api-walk.js';
import { useCluster } from '../e2e/cluster-host.js';

const hosts = useCluster();

walkSuite(() => hosts[0].broker, ['POST /cluster/leave', 'POST /node/drain']);
