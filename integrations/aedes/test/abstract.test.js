'use strict';
// The public test suite for persistences of aedes, unchanged.

const { test } = require('node:test');
const suite = require('aedes-persistence/abstract');
const { createPersistence } = require('./stores');

suite({ test, testAsync: true, persistence: () => createPersistence() });
