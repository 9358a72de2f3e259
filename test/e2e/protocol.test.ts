/** Runs the protocol suites on one broker with a single mqtt thread. Select one suite with `-t`, for example `-t retained`. */
import { describeSuites, useBroker } from '../support/e2e/broker.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { usualShape } from '../support/e2e/shapes.js';
import { protocolSuites } from './protocol/suites.js';

describeSuites(useBroker({ transports: TRANSPORTS, shape: usualShape(2) }), protocolSuites('one'));
