/* What the worker in docs/guides/queue-workers.md uses of librdkafka's interface. Python's package has the library and
 * no headers, and the distribution's headers know no share groups yet. */
#include <stddef.h>
#include <stdint.h>

typedef struct rd_kafka_conf_s rd_kafka_conf_t;
typedef struct rd_kafka_error_s rd_kafka_error_t;
typedef struct rd_kafka_messages_s rd_kafka_messages_t;
typedef struct rd_kafka_share_s rd_kafka_share_t;
typedef struct rd_kafka_topic_partition_list_s rd_kafka_topic_partition_list_t;

typedef struct {
    int err;
    void *rkt;
    int32_t partition;
    void *payload;
    size_t len;
    void *key;
    size_t key_len;
    int64_t offset;
    void *_private;
} rd_kafka_message_t;

enum { RD_KAFKA_SHARE_ACKNOWLEDGE_TYPE_ACCEPT = 1, RD_KAFKA_SHARE_ACKNOWLEDGE_TYPE_REJECT = 3 };
#define RD_KAFKA_PARTITION_UA ((int32_t)-1)

rd_kafka_conf_t *rd_kafka_conf_new(void);
int rd_kafka_conf_set(rd_kafka_conf_t *, const char *name, const char *value, char *error, size_t size);
rd_kafka_topic_partition_list_t *rd_kafka_topic_partition_list_new(int size);
void *rd_kafka_topic_partition_list_add(rd_kafka_topic_partition_list_t *, const char *topic, int32_t partition);
rd_kafka_share_t *rd_kafka_share_consumer_new(rd_kafka_conf_t *, char *error, size_t size);
int rd_kafka_share_subscribe(rd_kafka_share_t *, const rd_kafka_topic_partition_list_t *);
rd_kafka_error_t *rd_kafka_share_poll(rd_kafka_share_t *, int timeout_ms, rd_kafka_messages_t **);
size_t rd_kafka_messages_count(const rd_kafka_messages_t *);
rd_kafka_message_t *rd_kafka_messages_get(rd_kafka_messages_t *, size_t index);
void rd_kafka_messages_destroy(rd_kafka_messages_t *);
int rd_kafka_share_acknowledge_type(rd_kafka_share_t *, const rd_kafka_message_t *, int type);
rd_kafka_error_t *rd_kafka_share_commit_async(rd_kafka_share_t *);
rd_kafka_error_t *rd_kafka_share_consumer_close(rd_kafka_share_t *);
