'use strict';
// The folder of the scenarios, and the signatures of the methods in the table of operations.

const path = require('node:path');

const SCENARIOS = path.resolve(process.env.SPANLOG_SCENARIOS ?? `${__dirname}/../scenarios`);
const SIGNATURES = require(path.join(SCENARIOS, 'table/operations.json'));

const camel = (name) => name.replace(/_[a-z]/g, (letters) => letters[1].toUpperCase());

module.exports = { SCENARIOS, SIGNATURES, camel };
