terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }

# The provider calls nothing but the endpoint.
provider "aws" {
  region = "us-east-1"
  endpoints {
    iam = var.endpoint
    sns = var.endpoint
    sqs = var.endpoint
    sts = var.endpoint
  }
}

data "aws_caller_identity" "own" {}

output "caller" { value = data.aws_caller_identity.own.arn }

resource "aws_sqs_queue" "dead" {
  name = "tofu-dead"
}

resource "aws_sqs_queue" "orders" {
  name                       = "tofu-orders"
  visibility_timeout_seconds = 60
  receive_wait_time_seconds  = 10
  redrive_policy             = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn, maxReceiveCount = 4 })
  tags                       = { team = "shop" }
}

resource "aws_sqs_queue" "ordered" {
  name                        = "tofu-ordered.fifo"
  fifo_queue                  = true
  content_based_deduplication = true
}

resource "aws_sns_topic" "orders" {
  name         = "tofu-orders"
  display_name = "Orders"
  tags         = { team = "shop" }
}

resource "aws_sns_topic" "ordered" {
  name                        = "tofu-ordered.fifo"
  fifo_topic                  = true
  content_based_deduplication = true
}

resource "aws_sns_topic_subscription" "orders" {
  topic_arn            = aws_sns_topic.orders.arn
  protocol             = "sqs"
  endpoint             = aws_sqs_queue.orders.arn
  raw_message_delivery = true
  filter_policy        = jsonencode({ kind = ["paid"] })
  redrive_policy       = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn })
}
