// Shows the end of a cluster's journal after a failed test, and saves all of it.
'use strict'

const { randomUUID } = require('node:crypto')
const { writeFileSync } = require('node:fs')
const { tmpdir } = require('node:os')
const { join } = require('node:path')

const LINES_SHOWN = 15
const PARTITIONS_SHOWN = 3
const DROPPED = { note: 'The journal was full, and has dropped its oldest entries.' }

// Prints the report of a cluster if `test`, a context of node:test, has failed.
async function reportIfFailed(test, name, cluster) {
  if (test?.error) {
    console.error(`Output of the Heliograph ${name}:\n${await cluster.failureReport()}`)
  }
}

// It never rejects, because that would hide the test's own failure.
async function describeJournal(request) {
  const lines = []
  try {
    const last = `last=${LINES_SHOWN}`
    const { entries } = await read(request, `events?${last}`, `requests?errors=true&${last}`)
    lines.push('The last events, and the requests that got errors (times in UTC):',
      ...entries.slice(-LINES_SHOWN).map(describeEntry))
    const path = save(await read(request, 'events?all=true', 'requests?all=true'))
    lines.push(`The whole journal is in ${path}`)
  } catch (error) {
    // The further lines repeat the cluster's output.
    lines.push(`The journal could not be saved: ${error.message.split(/:?\n/)[0]}`)
  }
  return lines.join('\n')
}

// Merges the results of some queries in the order of time.
async function read(request, ...queries) {
  const pages = await Promise.all(queries.map(query => request(`/api/${query}`)))
  const entries = pages.flatMap(page => page.entries)
  entries.sort((one, other) => one.time_ms - other.time_ms)
  return { entries, dropped: pages.some(page => page.dropped) }
}

function save({ entries, dropped }) {
  const path = join(tmpdir(), `heliograph-journal-${randomUUID()}.jsonl`)
  const lines = dropped ? [DROPPED, ...entries] : entries
  writeFileSync(path, lines.map(line => `${JSON.stringify(line)}\n`).join(''), { mode: 0o600 })
  return path
}

function describeEntry(entry) {
  const time = new Date(entry.time_ms).toISOString().slice(11, -1)
  return `${time} ${(entry.kind ?? entry.api).padEnd(13)} ${entry.text ?? describeRequest(entry)}`
}

// Like a line of `heliograph chaos events`, but only with the partitions that got errors.
function describeRequest(request) {
  const failed = request.partitions.filter(partition => partition.error)
  const partitions = failed.length > 0 ? failed : request.partitions
  const more = partitions.length - PARTITIONS_SHOWN
  return [
    `${request.client_id} -> node ${request.node}`,
    request.group && `group=${request.group}`,
    request.transactional_id && `transaction=${request.transactional_id}`,
    ...partitions.slice(0, PARTITIONS_SHOWN).map(describePartition),
    more > 0 && `and ${more} more`,
    request.error,
    request.rule && `[${request.rule}]`,
  ].filter(Boolean).join(' ')
}

function describePartition({ topic, partition, offset }) {
  return topic + (partition === null ? '' : `-${partition}`) + (offset === null ? '' : `@${offset}`)
}

module.exports = { describeJournal, reportIfFailed }
