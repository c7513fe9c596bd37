// The entry point for bundlers.

import * as spanlog from 'spanlog';
import use from './use.js';

use(spanlog).then(() => console.log('done'));
