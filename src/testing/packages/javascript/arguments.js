// Converts between the names and lists of JavaScript and those of the HTTP API.
'use strict'

const isObject = value => typeof value === 'object' && value !== null
const isList = value => isObject(value) && Symbol.iterator in value

// A single string is one name, and not a list of characters.
function asNames(given) {
  if (given === undefined) return undefined
  return isList(given) ? [...given] : [given]
}

// A string is the value of a record.
function asRecords(given) {
  const records = isList(given) && !ArrayBuffer.isView(given) ? [...given] : [given]
  return records.map(it => isObject(it) && !ArrayBuffer.isView(it) ? it : { value: it })
}

// The names of a record's headers and of a mirror's settings stay as the user has given them.
function renameKeys(value, rename) {
  if (Array.isArray(value)) return value.map(item => renameKeys(item, rename))
  if (!isObject(value)) return value
  if (value instanceof RegExp) {
    throw new TypeError(`a command cannot contain the RegExp ${value}: give a string`)
  }
  if (ArrayBuffer.isView(value)) {
    throw new TypeError('a command cannot contain bytes: give text, or base64 with base64: true')
  }
  return Object.fromEntries(Object.entries(value).map(([name, inner]) =>
    [rename(name), ['headers', 'configs'].includes(name) ? inner : renameKeys(inner, rename)]))
}

// The API refuses unknown fields, so a misspelt option is an error and not ignored.
function snakeCase(fields) {
  return renameKeys(fields, name => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`))
}

function camelCase(fields) {
  return renameKeys(fields, name => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()))
}

module.exports = { asNames, asRecords, camelCase, snakeCase }
