import { walkSuite } from './api-walk.js';
import { useBroker } from './broker.js';

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });

walkSuite(() => broker);
